//! The commands for typed values, and what `put`, `get` and `delete` do in a typed bucket.

mod contents;

use std::ops::Bound;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_bulk::ndjson::BINARY;
use dynamo_client::datatypes::{Comparison, Range};
use dynamo_client::{
    Answer, Bucket, Bytes, Client, Command, Contents, Expiry, Kind, Outcome, QuorumMet, Updated,
    Version,
};
use dynamo_json::typed::{CommandBody, ResultsBody, SnapshotBody};

use super::linearizable::{note_version, print_json, print_version};
use super::object::{expiry_line, receipt_line, warn_if_degraded};
use crate::arguments::{
    ConditionArguments, DeleteArguments, GetArguments, HashCommand, MembersArguments, PutArguments,
    RenewArguments, SetCommand, SortedSetCommand, TypedChange, TypedCommand, TypedTarget, score,
};
use crate::output;

pub(super) async fn run(client: &Client, command: TypedCommand) -> anyhow::Result<ExitCode> {
    let remove = |kind, MembersArguments { change, members }| {
        (change, Command::Remove { kind, members: bytes(members) }, "removed: ")
    };
    let (change, command, label) = match command {
        TypedCommand::Increment { change, by, field: None } => {
            (change, Command::Increment { by }, "")
        }
        TypedCommand::Increment { change, by, field: Some(field) } => {
            (change, Command::IncrementField { field: field.into(), by }, "")
        }
        TypedCommand::Set(SetCommand::Add(MembersArguments { change, members })) => {
            (change, Command::AddMembers { members: bytes(members) }, "new: ")
        }
        TypedCommand::Hash(HashCommand::Set { change, pairs }) => {
            let fields = in_pairs(pairs, "value", |value| Ok(Bytes::from(value.to_owned())))?;
            (change, Command::SetFields { fields, only_if: None }, "new: ")
        }
        TypedCommand::SortedSet(SortedSetCommand::Add { change, pairs }) => {
            let (members, only_if, comparison) = (in_pairs(pairs, "score", score)?, None, None);
            let command =
                Command::SetScores { members, only_if, comparison, counts_changed: false };
            (change, command, "new: ")
        }
        TypedCommand::Set(SetCommand::Remove(members)) => remove(Kind::Set, members),
        TypedCommand::Hash(HashCommand::Remove(fields)) => remove(Kind::Hash, fields),
        TypedCommand::SortedSet(SortedSetCommand::Remove(members)) => {
            remove(Kind::SortedSet, members)
        }
        TypedCommand::Hash(HashCommand::Get { target, field }) => {
            return read(client, &target, Command::GetFields { fields: vec![field.into()] }).await;
        }
        TypedCommand::SortedSet(SortedSetCommand::Range { target, min, max, reverse, limit }) => {
            let [min, max] =
                [min, max].map(|score| score.map_or(Bound::Unbounded, Bound::Included));
            let range = Range::Scores { min, max };
            return read(client, &target, Command::Range { range, reverse, offset: 0, limit })
                .await;
        }
        TypedCommand::Expire { target, when } => {
            return write(client, &target, Command::expire(when)).await;
        }
        TypedCommand::Update { target, commands } => {
            return update(client, &target, &commands).await;
        }
    };
    count(client, change, command, label).await
}

pub(super) async fn put(
    client: &Client,
    arguments: PutArguments,
    value: Vec<u8>,
) -> anyhow::Result<ExitCode> {
    let PutArguments {
        object,
        context,
        content_type,
        expiry,
        expires_at,
        w,
        condition,
        request,
        ..
    } = arguments;
    ensure!(context.is_empty(), "typed values have no contexts; leave out --context");
    ensure!(content_type == BINARY, "typed values have no media type; leave out --content-type");
    ensure!(expiry.is_none_or(|after| after.as_millis() > 0), "--expiry must be at least 1ms");
    let expiry = Some(expiry.map(Expiry::After).or(expires_at).unwrap_or(Expiry::Never));
    let set = Command::Set { value: value.into(), expiry, only_if: None, returns_old: false };
    write(client, &TypedTarget { object, r: None, w, condition, request }, set).await
}

pub(super) async fn delete(
    client: &Client,
    arguments: DeleteArguments,
) -> anyhow::Result<ExitCode> {
    let DeleteArguments { object, context, w, condition, request } = arguments;
    ensure!(context.is_empty(), "typed values have no contexts; leave out --context");
    write(client, &TypedTarget { object, r: None, w, condition, request }, Command::Delete).await
}

pub(super) async fn renew(
    client: &Client,
    RenewArguments { object, w, condition, request, .. }: RenewArguments,
    expiry: Expiry,
) -> anyhow::Result<ExitCode> {
    let target = TypedTarget { object, r: None, w, condition, request };
    let lengthen = Command::Expire { expiry, only_if: None, comparison: Some(Comparison::Greater) };
    let Answer { result, quorum, version, .. } =
        send(client, &target, vec![lengthen, Command::Describe]).await?;
    if target.request.json {
        print_results(&result, &target.object.bucket, version)?;
    }
    let [_, Outcome::Summary(Some(summary))] = result.outcomes[..] else { return absent(&target) };
    if !target.request.json {
        print_receipt(&result, quorum, version)?;
        output::line(&expiry_line(summary.expires_at))?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn get(client: &Client, arguments: GetArguments) -> anyhow::Result<ExitCode> {
    let GetArguments { object, r, raw, request } = arguments;
    let target =
        TypedTarget { object, r, w: None, condition: ConditionArguments::default(), request };
    let Answer { result, quorum, version, .. } = send(client, &target, vec![Command::Read]).await?;
    warn_if_degraded(quorum);
    let [Outcome::Snapshot(found)] = &result.outcomes[..] else { bail!("unexpected answer") };
    if target.request.json {
        match found {
            Some(found) => print_json(SnapshotBody::new(found), &target.object.bucket, version)?,
            None => output::json(&serde_json::Value::Null)?,
        }
    } else if let Some(snapshot) = found {
        contents::print(&snapshot.contents, raw)?;
        contents::note_deadline(snapshot.expires_at.filter(|_| !raw));
        note_version(version.filter(|_| !raw));
    }
    if found.is_some() { Ok(ExitCode::SUCCESS) } else { absent(&target) }
}

/// Runs a command that reads a part of a value, and prints that part.
async fn read(client: &Client, target: &TypedTarget, command: Command) -> anyhow::Result<ExitCode> {
    let Answer { mut result, quorum, version, .. } = send(client, target, vec![command]).await?;
    warn_if_degraded(quorum);
    if target.request.json {
        print_results(&result, &target.object.bucket, version)?;
    }
    let part = match result.outcomes.pop() {
        Some(Outcome::Values(mut values)) => values.pop().flatten().map(Contents::String),
        Some(Outcome::Scored(members)) => Some(Contents::SortedSet(members)),
        _ => bail!("unexpected answer"),
    };
    let Some(part) = part else { return absent(target) };
    if !target.request.json {
        contents::print(&part, false)?;
        note_version(version);
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a command that changes a key, and prints what was stored.
async fn write(
    client: &Client,
    target: &TypedTarget,
    command: Command,
) -> anyhow::Result<ExitCode> {
    let needs_value = matches!(command, Command::Expire { .. });
    let Answer { result, quorum, version, .. } = send(client, target, vec![command]).await?;
    if target.request.json {
        print_results(&result, &target.object.bucket, version)?;
    }
    if needs_value && result.outcomes == [Outcome::Flag(false)] {
        return absent(target);
    }
    if !target.request.json {
        print_receipt(&result, quorum, version)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a command whose result is a number, and prints it after `label`.
async fn count(
    client: &Client,
    TypedChange { target, expiry }: TypedChange,
    command: Command,
    label: &str,
) -> anyhow::Result<ExitCode> {
    let expire = expiry.map(|after| Command::expire(Expiry::After(after)));
    let commands = [command].into_iter().chain(expire).collect();
    let Answer { result, quorum, version, .. } = send(client, &target, commands).await?;
    warn_if_few_copies(quorum);
    match result.outcomes.first() {
        _ if target.request.json => print_results(&result, &target.object.bucket, version)?,
        Some(Outcome::Integer(number)) => output::line(&format!("{label}{number}"))?,
        _ => output::note("done by an earlier attempt, whose result is lost"),
    }
    note_version(version.filter(|_| !target.request.json));
    Ok(ExitCode::SUCCESS)
}

async fn update(
    client: &Client,
    target: &TypedTarget,
    texts: &[String],
) -> anyhow::Result<ExitCode> {
    let parse = |(index, text): (usize, &String)| {
        let body = serde_json::from_str::<CommandBody>(text).map_err(|error| error.to_string());
        body.and_then(CommandBody::decode)
            .map_err(|fault| anyhow!("command {}: {fault}", index + 1))
    };
    let commands = texts.iter().enumerate().map(parse).collect::<anyhow::Result<_>>()?;
    let Answer { result, quorum, version, .. } = send(client, target, commands).await?;
    warn_if_few_copies(quorum);
    print_results(&result, &target.object.bucket, version)?;
    Ok(ExitCode::SUCCESS)
}

async fn send(
    client: &Client,
    TypedTarget { object, r, w, condition, request }: &TypedTarget,
    commands: Vec<Command>,
) -> anyhow::Result<Answer<Updated>> {
    let mut update = client.typed(&object.bucket, &object.key()?).run(commands);
    if let Some(r) = *r {
        update = update.r(r);
    }
    if let Some(w) = *w {
        update = update.w(w);
    }
    if let Some(condition) = condition.given() {
        update = update.only_if(condition);
    }
    if request.strict {
        update = update.strict();
    }
    if let Some(scope) = request.quorum {
        update = update.quorum(scope);
    }
    if let Some(timeout) = request.timeout {
        update = update.timeout(timeout);
    }
    Ok(update.answer().await?)
}

fn print_results(
    updated: &Updated,
    bucket: &Bucket,
    version: Option<Version>,
) -> anyhow::Result<()> {
    anyhow::ensure!(updated.first_lost().is_none(), dynamo_client::UpdateError::ResultLost);
    Ok(print_json(ResultsBody::new(&updated.outcomes, updated.is_repeat), bucket, version)?)
}

fn print_receipt(
    updated: &Updated,
    quorum: QuorumMet,
    version: Option<Version>,
) -> std::io::Result<()> {
    let stored = updated.receipt.map(|receipt| receipt_line(receipt, quorum));
    output::line(stored.as_deref().unwrap_or("unchanged"))?;
    print_version(version)
}

fn warn_if_few_copies(quorum: QuorumMet) {
    if quorum == QuorumMet::Degraded {
        output::note("warning: fewer nodes answered than the quorum needs");
    }
}

fn absent(TypedTarget { object, .. }: &TypedTarget) -> anyhow::Result<ExitCode> {
    let key = output::harmless(object.key()?.as_bytes());
    output::note(&format!("no value: {}/{key}", object.bucket));
    Ok(ExitCode::from(output::ABSENT))
}

fn bytes(texts: Vec<String>) -> Vec<Bytes> {
    texts.into_iter().map(Bytes::from).collect()
}

/// Reads names that are each followed by a `what`.
fn in_pairs<T>(
    words: Vec<String>,
    what: &str,
    parse: impl Fn(&str) -> Result<T, &'static str>,
) -> anyhow::Result<Vec<(Bytes, T)>> {
    let (mut words, mut pairs) = (words.into_iter(), Vec::new());
    while let Some(name) = words.next() {
        let word = words.next().with_context(|| format!("`{name}` lacks its {what}"))?;
        pairs.push((name.into(), parse(&word).map_err(|rule| anyhow!("{rule}, not `{word}`"))?));
    }
    Ok(pairs)
}
