//! A session's requests through the client library, with their results as HTTP would report them.

use dynamo_checker::history::WriteId;
use dynamo_client::operation::Context;
use dynamo_client::{Bucket, Client, Delete, Get, ListError, Put};
use dynamo_types::ObjectName;

use super::Session;
use crate::calls::Failure;
use crate::http::{Answer, Change, Query, ShownValue};
use crate::native::{of_delete, of_get, of_put};
use crate::observations::NATIVE;

impl Session {
    pub(super) async fn get_native(
        &self,
        client: &Client,
        name: &ObjectName,
        query: Query,
    ) -> Result<Answer, Failure> {
        let mut get = client.get(&name.bucket, &name.key).timeout(self.patience);
        get = query.r.into_iter().fold(get, Get::r);
        get = self.only_id.into_iter().fold(get, Get::only_at);
        if query.strict {
            get = get.strict();
        }
        let object = get.send().await.map_err(|error| of_get(&error))?;
        let values = object.siblings.into_iter().map(|sibling| ShownValue {
            bytes: sibling.value,
            version: Some((sibling.dot, sibling.written_at)),
        });
        Ok(Answer::Object(values.collect(), object.context.as_str().to_owned()))
    }

    pub(super) async fn send_native(
        &self,
        client: &Client,
        id: WriteId,
        Change { name, value, contexts, query, .. }: Change<'_>,
    ) -> Result<Answer, Failure> {
        let request = self.recorder.request_id(id);
        // The library retries by itself and does not report its attempts, so record two for any
        // number.
        self.recorder.attempt(id, NATIVE);
        self.recorder.attempt(id, NATIVE);
        let contexts = contexts.iter().cloned().map(Context::from);
        let stored = if let Some(value) = value {
            let mut put = client.put(&name.bucket, &name.key, value).content_type("text/plain");
            put = contexts.fold(put.request_id(request).timeout(self.patience), Put::context);
            put = query.w.into_iter().fold(put, Put::w);
            put = self.only_id.into_iter().fold(put, Put::only_at);
            put.send().await.map_err(|error| of_put(&error))?
        } else {
            let mut delete = client.delete(&name.bucket, &name.key).request_id(request);
            delete = contexts.fold(delete.timeout(self.patience), Delete::context);
            delete = query.w.into_iter().fold(delete, Delete::w);
            delete = self.only_id.into_iter().fold(delete, Delete::only_at);
            delete.send().await.map_err(|error| of_delete(&error))?
        };
        Ok(Answer::Stored(stored.context.as_str().to_owned(), stored.receipt))
    }
}

pub(super) async fn list(client: &Client, bucket: &Bucket) -> Result<Answer, Failure> {
    let page = client.list(bucket).next_page().await.map_err(|error| match error {
        ListError::Invalid { .. } | ListError::Unexpected => Failure::Odd(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    })?;
    let keys = page.iter().flatten().map(|key| String::from_utf8_lossy(key.as_bytes()).into());
    Ok(Answer::Page(keys.collect()))
}
