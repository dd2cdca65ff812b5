//! `put`, `get`, `renew` and `delete`.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::{
    Answer, Bucket, Client, Context, Expiry, Get, Object, QuorumMet, Receipt, RenewError, Stored,
    WallTime,
};
use dynamo_json::timestamp;
use dynamo_types::limits::VALUE_BYTES_CEILING;
use serde_json::json;

use super::linearizable::{note_version, print_json, print_version};
use super::{typed, versions};
use crate::arguments::{
    DeleteArguments, GetArguments, PutArguments, RenewArguments, RequestArguments,
};
use crate::output::{counted, counted_as};
use crate::{clock, output};

/// How long a put looks for other versions of its key. A warning is not worth a longer wait.
const SIBLINGS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn put(client: &Client, arguments: PutArguments) -> anyhow::Result<ExitCode> {
    let key = arguments.object.key()?;
    // On another thread, so that the connections stay alive while stdin is slow.
    let given = arguments.value.clone();
    let value = tokio::task::spawn_blocking(move || read_value(&given)).await??;
    if arguments.object.bucket.is_typed() {
        return typed::put(client, arguments, value).await;
    }
    let began = clock::now();
    let time_left = || Some(arguments.request.timeout?.saturating_sub(clock::now() - began));
    // A put in a linearizable bucket replaces the value without a read.
    let has_siblings = !arguments.object.bucket.is_linearizable();
    let is_blind = has_siblings && !arguments.replace && arguments.context.is_empty();
    let mut put = client
        .put(&arguments.object.bucket, &key, value)
        .content_type(arguments.content_type.into_bytes());
    if has_siblings && arguments.replace {
        let seen =
            with_options(client.get(&arguments.object.bucket, &key), &arguments.request).await;
        let seen = seen.context("nothing was written: cannot read the versions to replace")?;
        put = put.context(seen.context);
    }
    for context in arguments.context {
        put = put.context(Context::from(context));
    }
    if let Some(expiry) = arguments.expiry.map(Expiry::After).or(arguments.expires_at) {
        put = put.expiry(expiry);
    }
    if let Some(w) = arguments.w {
        put = put.w(w);
    }
    if let Some(condition) = arguments.condition.given() {
        put = put.only_if(condition);
    }
    if arguments.request.strict {
        put = put.strict();
    }
    if let Some(scope) = arguments.request.quorum {
        put = put.quorum(scope);
    }
    if let Some(timeout) = time_left() {
        put = put.timeout(timeout);
    }
    let code =
        print_stored(&put.answer().await?, &arguments.object.bucket, arguments.request.json)?;
    if is_blind {
        let get = client.get(&arguments.object.bucket, &key);
        warn_of_siblings(get.timeout(time_left().unwrap_or(SIBLINGS_TIMEOUT))).await;
    }
    Ok(code)
}

/// Warns if a put left other versions beside its own. The put has succeeded in any case.
async fn warn_of_siblings(get: Get) {
    match get.await.map(|object| object.siblings.len()) {
        Ok(0 | 1) => {}
        Ok(count) => output::note(&format!(
            "warning: the key now has {count} versions; `dynamo put --replace` replaces them all"
        )),
        Err(error) => output::note(&format!(
            "warning: cannot tell whether the key has other versions: {error}"
        )),
    }
}

pub(super) async fn renew(client: &Client, arguments: RenewArguments) -> anyhow::Result<ExitCode> {
    let key = arguments.object.key()?;
    let expiry = arguments.expiry.map(Expiry::After).or(arguments.expires_at);
    let expiry = expiry.context("give --expiry or --expires-at")?;
    if arguments.object.bucket.is_typed() {
        return typed::renew(client, arguments, expiry).await;
    }
    let mut renew = client.renew(&arguments.object.bucket, &key, expiry);
    if let Some(w) = arguments.w {
        renew = renew.w(w);
    }
    if let Some(condition) = arguments.condition.given() {
        renew = renew.only_if(condition);
    }
    if arguments.request.strict {
        renew = renew.strict();
    }
    if let Some(scope) = arguments.request.quorum {
        renew = renew.quorum(scope);
    }
    if let Some(timeout) = arguments.request.timeout {
        renew = renew.timeout(timeout);
    }
    let Answer { result: renewed, quorum, version, .. } = match renew.answer().await {
        Err(error @ RenewError::NoValue) => {
            output::note(&error.to_string());
            return Ok(ExitCode::from(output::ABSENT));
        }
        Err(error @ RenewError::SeveralValues(_)) => {
            output::note(&format!("{error}; `dynamo put --replace --expiry` replaces them all"));
            return Ok(ExitCode::from(output::SIBLINGS));
        }
        answer => answer?,
    };
    if arguments.request.json {
        let json = json!({
            "dot": renewed.version.to_string(),
            "expires_at": renewed.expires_at.map(timestamp),
            "receipt": receipt_json(renewed.receipt),
        });
        print_json(with_quorum(json, quorum), &arguments.object.bucket, version)?;
    } else {
        output::line(&receipt_line(renewed.receipt, quorum))?;
        output::line(&expiry_line(renewed.expires_at))?;
        print_version(version)?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn delete(
    client: &Client,
    arguments: DeleteArguments,
) -> anyhow::Result<ExitCode> {
    if arguments.object.bucket.is_typed() {
        return typed::delete(client, arguments).await;
    }
    let key = arguments.object.key()?;
    let mut delete = client.delete(&arguments.object.bucket, &key);
    for context in arguments.context {
        delete = delete.context(Context::from(context));
    }
    if let Some(w) = arguments.w {
        delete = delete.w(w);
    }
    if let Some(condition) = arguments.condition.given() {
        delete = delete.only_if(condition);
    }
    if arguments.request.strict {
        delete = delete.strict();
    }
    if let Some(scope) = arguments.request.quorum {
        delete = delete.quorum(scope);
    }
    if let Some(timeout) = arguments.request.timeout {
        delete = delete.timeout(timeout);
    }
    print_stored(&delete.answer().await?, &arguments.object.bucket, arguments.request.json)
}

/// Prints an object. `config` is the file that the user named, if any: a terminal then shows it in the
/// commands for the next step.
pub(super) async fn get(
    client: &Client,
    arguments: GetArguments,
    config: Option<&Path>,
) -> anyhow::Result<ExitCode> {
    if arguments.object.bucket.is_typed() {
        return typed::get(client, arguments).await;
    }
    let key = arguments.object.key()?;
    let mut get = with_options(client.get(&arguments.object.bucket, &key), &arguments.request);
    if let Some(r) = arguments.r {
        get = get.r(r);
    }
    let Answer { result: object, quorum, version, .. } = get.answer().await?;
    warn_if_degraded(quorum);
    let code = match object.siblings.len() {
        0 => output::ABSENT,
        1 => 0,
        _ => output::SIBLINGS,
    };
    let as_json = arguments.request.json;
    let for_a_person = !as_json && io::stdout().is_terminal();
    let is_shown_as_is =
        |value: &[u8]| arguments.raw || !for_a_person || versions::text(value).is_some();
    match &object.siblings[..] {
        [] if !as_json => output::note(&format!(
            "no value: {}/{}",
            arguments.object.bucket,
            output::harmless(key.as_bytes())
        )),
        [one] if !as_json && is_shown_as_is(&one.value) => {
            output::bytes(&one.value, !arguments.raw)?;
            if let Some(moment) = one.expires_at.filter(|_| for_a_person && !arguments.raw) {
                output::note(&format!("expires at {}", timestamp(moment)));
            }
        }
        siblings if for_a_person => {
            let shown = versions::for_a_person(config, &arguments.object, siblings);
            output::bytes(shown.as_bytes(), false)?;
        }
        _ => print_json(
            with_quorum(object_json(&object), quorum),
            &arguments.object.bucket,
            version,
        )?,
    }
    note_version(version.filter(|_| !as_json && !arguments.raw));
    Ok(ExitCode::from(code))
}

pub(super) fn warn_if_degraded(quorum: QuorumMet) {
    if quorum == QuorumMet::Degraded {
        output::note(
            "warning: fewer replicas answered than the quorum needs; the value may be old",
        );
    }
}

/// Applies the options of the request to a get.
fn with_options(mut get: Get, request: &RequestArguments) -> Get {
    if request.strict {
        get = get.strict();
    }
    if let Some(scope) = request.quorum {
        get = get.quorum(scope);
    }
    if let Some(timeout) = request.timeout {
        get = get.timeout(timeout);
    }
    get
}

/// The value that was typed: text, `-` for stdin, `@file` for a file.
fn read_value(typed: &str) -> anyhow::Result<Vec<u8>> {
    let (mut value, limit) = (Vec::new(), VALUE_BYTES_CEILING as u64 + 1);
    if typed == "-" {
        io::stdin().take(limit).read_to_end(&mut value).context("cannot read stdin")?;
        if value.is_empty() {
            // An unset shell variable as the value also leads here, because `-` is the default.
            output::note("warning: stdin is empty, so the value is empty");
        }
    } else if let Some(path) = typed.strip_prefix('@') {
        let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut value));
        read.with_context(|| format!("cannot read {path}"))?;
    } else {
        value.extend(typed.bytes());
    }
    ensure!(
        value.len() <= VALUE_BYTES_CEILING,
        "nothing was written: no node accepts a value of more than {} MiB; split the value",
        VALUE_BYTES_CEILING >> 20
    );
    Ok(value)
}

/// Adds the field `quorum` to the JSON of an answer that was local or degraded.
fn with_quorum(mut json: serde_json::Value, quorum: QuorumMet) -> serde_json::Value {
    if quorum != QuorumMet::Regular {
        json["quorum"] = quorum.name().into();
    }
    json
}

fn print_stored(
    answer: &Answer<Stored>,
    bucket: &Bucket,
    as_json: bool,
) -> anyhow::Result<ExitCode> {
    let Stored { context, receipt } = &answer.result;
    if as_json {
        let json = json!({"context": context.as_str(), "receipt": receipt_json(*receipt)});
        print_json(with_quorum(json, answer.quorum), bucket, answer.version)?;
    } else {
        output::line(&receipt_line(*receipt, answer.quorum))?;
        output::line(&format!("context: {context}"))?;
        print_version(answer.version)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn receipt_json(Receipt { copies, synced, nodes, zones, hints }: Receipt) -> serde_json::Value {
    json!({"copies": copies, "synced": synced, "nodes": nodes, "zones": zones, "hints": hints})
}

pub(super) fn expiry_line(expires_at: Option<WallTime>) -> String {
    expires_at.map_or("never expires".into(), |at| format!("expires at {}", timestamp(at)))
}

pub(super) fn receipt_line(
    Receipt { copies, synced, nodes, zones, hints }: Receipt,
    met: QuorumMet,
) -> String {
    let quorum = match met {
        QuorumMet::Local => "; local quorum",
        QuorumMet::Regular => "",
        QuorumMet::Degraded => "; degraded: fewer than the quorum",
    };
    let (copies, hints) =
        (counted_as(copies, "copy", "copies"), counted_as(hints, "as a hint", "as hints"));
    let (nodes, zones) = (counted(nodes, "node"), counted(zones, "zone"));
    format!("stored: {copies}, {synced} synced, on {nodes} in {zones}, {hints}{quorum}")
}

/// Like the body of an HTTP 300, except that a missing `expires_at` is null instead of absent.
pub(super) fn object_json(object: &Object) -> serde_json::Value {
    let sibling = |sibling: &dynamo_client::SiblingReply| {
        json!({
            "value": STANDARD.encode(&sibling.value),
            "content_type": String::from_utf8_lossy(&sibling.content_type),
            "dot": sibling.dot.to_string(),
            "written_at": timestamp(sibling.written_at),
            "expires_at": sibling.expires_at.map(timestamp),
        })
    };
    json!({
        "context": object.context.as_str(),
        "siblings": object.siblings.iter().map(sibling).collect::<Vec<_>>(),
    })
}
