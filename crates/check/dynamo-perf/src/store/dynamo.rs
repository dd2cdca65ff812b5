//! Dynamo's native client and its HTTP interface. Puts carry no context.

use anyhow::{Result, bail};
use bytes::Bytes;
use dynamo_bench::http::HttpTarget;
use dynamo_bench::target::{get_kind, put_kind};
use dynamo_bench::workload::key_of;
use dynamo_bulk::reading::{Found, NextPage, ReadOptions, Reading, listing};
use dynamo_client::{Bucket, Client, DeleteError};

use super::{Outcome, Store, TIMEOUT};

pub(crate) struct Native(pub(crate) Client, pub(crate) Bucket);

impl Native {
    /// Visits every key with its value, as `dynamo export --concurrency CLIENTS` does for N = 3.
    pub(crate) async fn scan(
        &self,
        clients: u32,
        visit: impl Fn(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let options = ReadOptions { r: 2, concurrency: clients.try_into()?, patience: TIMEOUT };
        let page = NextPage::of(listing(&self.0, &self.1, None, Some(options.r)), TIMEOUT);
        let mut reading = Reading::new(&self.0, &self.1, page, options).strict();
        while let Some((key, found)) = reading.next().await? {
            let Found::Object(siblings) = found else { bail!("the scan returned {found:?}") };
            siblings.iter().try_for_each(|sibling| visit(key.as_bytes(), &sibling.value))?;
        }
        Ok(())
    }
}

impl Store for Native {
    async fn put(&self, _: u64, record: u64, value: Bytes) -> Outcome {
        self.0.put(&self.1, &key_of(record), value).await.map_err(|error| put_kind(&error))?;
        Ok(())
    }

    async fn get(&self, _: u64, record: u64) -> Outcome<Option<usize>> {
        let object =
            self.0.get(&self.1, &key_of(record)).await.map_err(|error| get_kind(&error))?;
        Ok(object.siblings.first().map(|sibling| sibling.value.len()))
    }

    async fn delete(&self, _: u64, record: u64) -> Outcome {
        match self.0.delete(&self.1, &key_of(record)).await {
            Ok(_) => Ok(()),
            Err(DeleteError::Read(error)) => Err(get_kind(&error).into()),
            Err(DeleteError::Write(error)) => Err(put_kind(&error).into()),
        }
    }
}

pub(crate) struct Http(pub(crate) HttpTarget, pub(crate) Bucket);

impl Store for Http {
    async fn put(&self, turn: u64, record: u64, value: Bytes) -> Outcome {
        Ok(self.0.put(turn, &self.1, &key_of(record), value, None).await.map(drop)?)
    }

    async fn get(&self, turn: u64, record: u64) -> Outcome<Option<usize>> {
        Ok(self.0.value_length(turn, &self.1, &key_of(record)).await?)
    }
}
