//! `commit`, which writes several keys of one group atomically.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_bulk::retries::ObjectError;
use dynamo_client::{Client, CommitEntry, CommitError, Condition, Context, Key};
use dynamo_json::operations::{
    COMMIT_BODY_BYTES_MAX, CommittedBody, OperationBody, OperationsBody,
};
use dynamo_messages::Precondition;
use dynamo_versioning::Content;
use serde_json::json;

use crate::arguments::CommitOperationsArguments;
use crate::output;

pub(super) async fn commit(
    client: &Client,
    arguments: CommitOperationsArguments,
) -> anyhow::Result<ExitCode> {
    let CommitOperationsArguments { bucket, file, timeout, json } = arguments;
    // On another thread, so that the connections stay alive while stdin is slow.
    let entries = tokio::task::spawn_blocking(move || read_entries(&file)).await??;
    let mut commit = client.commit(&bucket, entries);
    if let Some(timeout) = timeout {
        commit = commit.timeout(timeout);
    }
    let committed = match commit.await {
        Ok(committed) => CommittedBody::new(committed.versions),
        Err(error) => return conclude(error, json),
    };
    if json {
        output::json(&committed)?;
    } else {
        committed.etags.iter().try_for_each(|etag| output::line(etag))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Turns a failed condition into its exit code, and adds the next step to other errors.
fn conclude(error: CommitError, as_json: bool) -> anyhow::Result<ExitCode> {
    match &error {
        CommitError::ConditionFailed { failed } => {
            output::note(&error.to_string());
            if as_json {
                output::json(&json!({"condition_failed": true, "failed": failed}))?;
            }
            Ok(ExitCode::from(output::CONDITION_FAILED))
        }
        CommitError::OutcomeUnknown { .. } => bail!(
            "outcome unknown: no majority of the group's replicas confirmed the commit in time; all \
             of its writes may still take effect, so get the keys first"
        ),
        &CommitError::NotEnoughReplicas { reached, needed } => {
            Err(ObjectError::NoMajority { reached, needed }.into())
        }
        _ => Err(error.into()),
    }
}

fn read_entries(path: &Path) -> anyhow::Result<Vec<CommitEntry>> {
    let (name, entries) = if path.as_os_str() == "-" {
        ("stdin".to_owned(), parse(io::stdin()))
    } else {
        (path.display().to_string(), File::open(path).map_err(Into::into).and_then(parse))
    };
    entries.with_context(|| format!("nothing was written: cannot read {name}"))
}

fn parse(source: impl Read) -> anyhow::Result<Vec<CommitEntry>> {
    let mut bytes = Vec::new();
    source.take(COMMIT_BODY_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    let mebibytes = COMMIT_BODY_BYTES_MAX >> 20;
    ensure!(
        bytes.len() <= COMMIT_BODY_BYTES_MAX,
        "the JSON of a commit has at most {mebibytes} MiB"
    );
    let text = dynamo_text::decode(&bytes)?;
    let is_object = text.trim_start().starts_with('{');
    ensure!(is_object, "{}", r#"expected a JSON object such as {"operations": […]}"#);
    let OperationsBody { operations } =
        dynamo_json::short_errors::from_str(&text).map_err(|why| anyhow!(why))?;
    let decode = |(index, operation)| entry(operation).context(format!("operations[{index}]"));
    operations.into_iter().enumerate().map(decode).collect()
}

fn entry(mut operation: OperationBody) -> anyhow::Result<CommitEntry> {
    let (OperationBody::Put { if_match, .. }
    | OperationBody::Delete { if_match, .. }
    | OperationBody::Check { if_match, .. }) = &mut operation;
    // `get` and `put` print versions without the quotes of an ETag.
    if let Some(version) = if_match.as_mut().filter(|it| !it.starts_with('"')) {
        *version = format!("\"{version}\"");
    }
    let operation = operation.decode().map_err(|why| anyhow!(why))?;
    let key = Key::new(operation.key)?;
    let entry = match operation.content {
        Some(Content::Value { bytes, content_type }) => {
            CommitEntry::put(key, bytes).content_type(content_type)
        }
        Some(Content::Tombstone) => CommitEntry::delete(key),
        None => CommitEntry::check(key),
    };
    let entry = operation.expiry.into_iter().fold(entry, CommitEntry::expiry);
    let entry = match operation.condition {
        None => entry,
        Some(Precondition::Absent) => entry.only_if(Condition::Absent),
        Some(Precondition::Present) => entry.only_if(Condition::Present),
        Some(Precondition::Version(dot)) => entry.only_if(Condition::Version(dot.into())),
        Some(other) => bail!("this command does not support the condition {other:?}"),
    };
    let contexts = operation.contexts.split(',').map(str::trim).filter(|it| !it.is_empty());
    Ok(contexts.map(|text| Context::from(text.to_owned())).fold(entry, CommitEntry::context))
}
