//! `index` and `find`.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::{Bucket, Client, Found, Index};
use serde_json::{Value, json};

use super::object::object_json;
use crate::arguments::{FindArguments, IndexCommand};
use crate::output;

pub(super) async fn run(client: &Client, command: IndexCommand) -> anyhow::Result<ExitCode> {
    match command {
        IndexCommand::Create { bucket, name, fields, no_wait } => {
            client.create_index(&bucket, &name, fields).await.context("cannot create the index")?;
            if no_wait {
                output::line(&format!("{bucket} has the index {name}; the nodes are building it"))?;
            } else {
                output::note("waiting for the build; `dynamo cluster health` shows its progress");
                let built = client.wait_for_index(&bucket, &name).await;
                built.context("the index exists, but its build cannot be followed")?;
                output::line(&format!("{bucket} has the index {name}"))?;
            }
        }
        IndexCommand::Drop { bucket, name } => drop_index(client, &bucket, &name).await?,
        IndexCommand::List { bucket, json } => {
            print(&client.indexes(bucket.as_ref()).await?, json)?
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The cluster drops an unknown index without complaint, which would hide a mistyped name.
async fn drop_index(client: &Client, bucket: &Bucket, name: &str) -> anyhow::Result<()> {
    let known = client.indexes(Some(bucket)).await?;
    if !known.iter().any(|index| index.name == name) {
        bail!("{bucket} has no index {name:?}; `dynamo index list` shows all indexes");
    }
    client.drop_index(bucket, name).await.context("cannot drop the index")?;
    Ok(output::line(&format!("dropped the index {name} of {bucket}"))?)
}

fn print(indexes: &[Index], as_json: bool) -> anyhow::Result<()> {
    if as_json {
        let json = |it: &Index| json!({"bucket": it.bucket.as_str(), "name": it.name, "fields": it.fields});
        return Ok(indexes.iter().try_for_each(|index| output::json(&json(index)))?);
    }
    let row = |it: &Index| {
        vec![
            it.bucket.to_string(),
            it.name.clone(),
            output::harmless(it.fields.join(" ").as_bytes()),
        ]
    };
    Ok(output::table(&["bucket", "index", "fields"], &Vec::from_iter(indexes.iter().map(row)))?)
}

pub(super) async fn find(client: &Client, arguments: FindArguments) -> anyhow::Result<ExitCode> {
    let FindArguments { bucket, index, equal, from, below, prefix, order, limit, json, read } =
        arguments;
    let mut find = equal
        .into_iter()
        .fold(client.find(&bucket, &index).order(order), |it, value| it.equal(value));
    if let Some(value) = from {
        find = find.from(value);
    }
    if let Some(value) = below {
        find = find.below(value);
    }
    if let Some(text) = prefix {
        find = find.prefix(&text);
    }
    if let Some(r) = read.r {
        find = find.r(r);
    }
    let mut left = limit.map_or(usize::MAX, usize::from);
    if let Ok(few @ ..100) = u32::try_from(left) {
        find = find.page_size(few);
    }
    while left > 0
        && let Some(page) = find.next_page().await?
    {
        page.iter().take(left).try_for_each(|found| print_found(found, json))?;
        left = left.saturating_sub(page.len());
    }
    Ok(ExitCode::SUCCESS)
}

fn print_found(found: &Found, as_json: bool) -> anyhow::Result<()> {
    let key = found.key.as_bytes();
    if !as_json {
        let values = found.object.siblings.iter().map(|sibling| output::harmless(&sibling.value));
        let lines =
            String::from_iter(values.map(|it| format!("{}\t{it}\n", output::harmless(key))));
        return Ok(output::bytes(lines.as_bytes(), false)?);
    }
    let mut json = object_json(&found.object);
    match str::from_utf8(key) {
        Ok(text) => json["key"] = text.into(),
        Err(_) => json["key_base64"] = STANDARD.encode(key).into(),
    }
    let term = found.term.iter().map(|scalar| scalar.to_string().parse::<Value>());
    json["term"] = term.collect::<Result<_, _>>()?;
    Ok(output::json(&json)?)
}
