//! Typed values: commands in a POST, and what GET, DELETE and PATCH mean in a typed bucket.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Extension, State};
use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_json::typed::{ResultsBody, SnapshotBody, UpdateBody};
use dynamo_messages::datatypes::{Command, CommandError, Comparison, Outcome, Snapshot, Summary};
use dynamo_messages::{
    Options, Precondition, Reply, ReplyExtras, Request as StoreRequest, RequestExtras, Update,
    Updated,
};
use dynamo_service::problem::describe_command;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_service::{Door, NoRoom, SHORT_ELEMENTS_MAX};
use dynamo_types::{Expiry, ObjectName, QuorumMet, RequestId, WallTime};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use serde::Serialize;

use super::{
    MutationTarget, QUORUM, RECEIPT, ask, expiry_header, may_be_retry, no_such_object,
    random_request_id, receipt_value,
};
use crate::access::Client;
use crate::openapi::parameters::{
    InTypedBucket, ObjectQuorum, OfKey, QuorumSizes, Retries, Timeout, WriteConditions,
};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::state::HttpState;
use crate::{body, conditions, target};

/// A body may have twice the bytes of a value, for base64 and escapes, and this much for the rest.
const BODY_MARGIN_BYTES: usize = 64 << 10;
/// Strings and numbers in a body. Each takes over a hundred bytes while it is parsed, and a value of
/// the default size holds fewer.
const JSON_VALUES_MAX: usize = 250_000;

/// A longer body is parsed beside the listeners, like a list of more than `SHORT_ELEMENTS_MAX`.
pub(super) const SHORT_TEXT_BYTES_MAX: usize = 16 << 10;

/// Run commands on a typed value
///
/// The commands run in order, and all of them take effect or none. Commands that change the value
/// also need the permission `write`.
#[utoipa::path(
    post, path = "/v1/kv/{bucket}/{key}", operation_id = "update_value",
    params(InTypedBucket, OfKey, QuorumSizes, ObjectQuorum, Timeout, Retries, WriteConditions),
    request_body(content = UpdateBody, example = json!({"commands": [{"op": "increment"}]})),
    responses(
        (status = 200, description = "The commands have run.", body = ResultsBody,
            headers(
                ("Dynamo-Receipt" = String, description = "What was stored where, if anything."),
                ("Dynamo-Quorum" = String, description = "`local` or `degraded`, if it was."),
            )),
        (status = 405, description = "The bucket is not typed."),
        (status = 409, description = "A command does not fit the value."),
        (status = 422, description = "The Idempotency-Key was used for another write."),
    ),
)]
pub(crate) async fn update(
    State(state): State<Arc<HttpState>>,
    Extension(client): Extension<Client>,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let may_be_retry = may_be_retry(request.headers());
    let answered = update_value(&state, &client, request).await;
    if may_be_retry { answered.map_err(Problem::of_retry) } else { answered }
}

async fn update_value(
    state: &HttpState,
    client: &Client,
    request: Request<Body>,
) -> Result<Response<Body>, Problem> {
    let bucket = target::object(request.uri().path(), target::OBJECTS)?.bucket;
    if !bucket.is_typed() {
        let mut problem = Problem::method_not_allowed(&Method::POST, "GET,HEAD,PUT,PATCH,DELETE");
        problem.detail += &format!("; commands need a typed bucket, such as @{bucket}");
        return Err(problem);
    }
    let target = MutationTarget::of(state, request.uri(), request.headers())?;
    let commands = receive_commands(state, request).await?;
    let (update, extras) = update_of(target, commands)?;
    if !update.is_read() {
        client.require(Permission::Write, Some(bucket.as_str()))?;
    }
    let _memory = state.door.reserve_request(update.size())?;
    let (mut updated, extras) = run(state, update, extras).await?;
    if let Some(index) = updated.first_lost() {
        let detail = format!(
            "an attempt has applied the commands, and the result of commands[{index}] was \
             not kept; get the value instead of sending them again"
        );
        return Err(applied_without_results(detail, &updated, &extras));
    }
    let (outcomes, is_repeat) = (std::mem::take(&mut updated.outcomes), updated.is_repeat);
    let response = json(state, outcomes, move |all| ResultsBody::new(all, is_repeat)).await;
    let response = response.map_err(|full| match updated.receipt {
        // `overloaded` would say that nothing was applied.
        Some(_) => {
            let detail = "the commands were applied, but the node has no memory for their results";
            applied_without_results(detail.into(), &updated, &extras)
        }
        None => full.into(),
    })?;
    Ok(with_headers(response, &updated, &extras))
}

/// The receipt tells a program that the commands have run, so that it stops repeating them.
fn applied_without_results(detail: String, updated: &Updated, extras: &ReplyExtras) -> Problem {
    let mut problem = Problem::new(ProblemKind::OutcomeUnknown, detail);
    problem.headers.extend(updated.receipt.map(|it| (RECEIPT, receipt_value(it, extras.quorum))));
    problem
}

/// The answer to a PUT.
pub(super) fn put_refused() -> Problem {
    let mut problem = Problem::method_not_allowed(&Method::PUT, "GET,HEAD,POST,PATCH,DELETE");
    problem.detail +=
        r#"; a typed bucket takes commands: POST {"commands": [{"op": "set", "value": "…"}]}"#;
    problem
}

pub(super) async fn get(
    state: &HttpState,
    name: ObjectName,
    options: Options,
    extras: RequestExtras,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut update = Update::new(name, vec![Command::Read], RequestId(0));
    update.options = options;
    let (mut updated, extras) = run(state, update, extras).await?;
    let response = match &updated.outcomes[..] {
        &[Outcome::Snapshot(Some(Snapshot { expires_at, .. }))] => {
            let body = |outcomes: &[Outcome]| match outcomes {
                [Outcome::Snapshot(found)] => found.as_ref().map(SnapshotBody::new),
                _ => None,
            };
            with_deadline(
                json(state, std::mem::take(&mut updated.outcomes), body).await?,
                expires_at,
            )
        }
        [Outcome::Snapshot(None)] => no_such_object().into_response(),
        _ => return Err(unexpected(Reply::Updated(updated))),
    };
    conditions::apply_to_read(headers, extras.version, with_headers(response, &updated, &extras))
}

/// Lengthens the life of a value, as the renewal of a plain object does.
pub(super) async fn renew(
    state: &HttpState,
    mut target: MutationTarget,
    expiry: Expiry,
) -> Result<Response<Body>, Problem> {
    if !target.name.bucket.is_linearizable() {
        // A context is no condition here, and two renewals do no harm.
        (target.contexts, target.request, target.retry) = (Vec::new(), random_request_id()?, false);
    }
    let lengthen = Command::Expire { expiry, only_if: None, comparison: Some(Comparison::Greater) };
    let (update, extras) = update_of(target, vec![lengthen, Command::Describe])?;
    let mut describe = Update::new(update.name.clone(), vec![Command::Describe], RequestId(0));
    describe.options = update.options;
    let (updated, extras) = run(state, update, extras).await?;
    let summary = match updated.outcomes[..] {
        [_, Outcome::Summary(summary)] => summary,
        _ => describe_again(state, describe, extras.version.map(Precondition::Version)).await?,
    };
    let expires_at = summary.ok_or_else(no_such_object)?.expires_at;
    Ok(with_headers(with_deadline(no_content(), expires_at), &updated, &extras))
}

/// Replicas do not keep the deadline that an earlier attempt has answered, but its version still has it.
async fn describe_again(
    state: &HttpState,
    describe: Update,
    is_that_version: Option<Precondition>,
) -> Result<Option<Summary>, Problem> {
    let mut extras = RequestExtras::default();
    extras.condition = is_that_version;
    if is_that_version.is_some()
        && let Ok((read, _)) = run(state, describe, extras).await
        && let [Outcome::Summary(summary)] = read.outcomes[..]
    {
        return Ok(summary);
    }
    let detail = "an earlier attempt has run, and its version cannot be read any more; get the key";
    Err(Problem::new(ProblemKind::OutcomeUnknown, detail))
}

pub(super) async fn delete(
    state: &HttpState,
    target: MutationTarget,
) -> Result<Response<Body>, Problem> {
    let is_retry = target.retry;
    let (reply, extras) = ask(state, deletion(target)?).await?;
    Ok(with_headers(no_content(), &updated_of(state, reply, is_retry, true)?, &extras))
}

pub(super) fn deletion(target: MutationTarget) -> Result<StoreRequest, Problem> {
    let (update, extras) = update_of(target, vec![Command::Delete])?;
    Ok(StoreRequest::Update(update).with(extras))
}

async fn receive_commands(
    state: &HttpState,
    request: Request<Body>,
) -> Result<Vec<Command>, Problem> {
    let bytes_max = 2 * state.facts.limits.value_bytes_max + BODY_MARGIN_BYTES;
    let _memory = state.door.reserve_request(body::expected_bytes(request.body(), bytes_max))?;
    let bytes = body::receive(state, request, bytes_max).await?;
    match bytes.len() <= SHORT_TEXT_BYTES_MAX {
        true => parse_commands(&bytes),
        false => state.door.build(move || parse_commands(&bytes).map(in_one_buffer)).await,
    }
}

fn parse_commands(bytes: &[u8]) -> Result<Vec<Command>, Problem> {
    if dynamo_text::decode(bytes)
        .is_ok_and(|text| count_outside_strings(&text, b",") >= JSON_VALUES_MAX)
    {
        let detail = format!("the body has over {JSON_VALUES_MAX} values; send several requests");
        return Err(Problem::new(ProblemKind::ValueTooLarge, detail));
    }
    let commands = body::parse_json(bytes).and_then(UpdateBody::decode);
    commands.map_err(|detail| Problem::new(ProblemKind::InvalidCommand, detail))
}

/// Makes all names and values slices of one buffer. The event loop frees the commands, often those of 16 requests
/// at once, and 60,000 members with their own allocations would take it 12 ms for each.
fn in_one_buffer(commands: Vec<Command>) -> Vec<Command> {
    // Decoding refuses only commands beyond the limits. The check of the update then names the limit.
    Command::decode_all(&Command::encode_all(&commands)).unwrap_or(commands)
}

/// Counts how often the `wanted` bytes occur outside of strings.
pub(super) fn count_outside_strings(json: &str, wanted: &[u8]) -> usize {
    let (mut count, mut in_string, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            _ if !in_string && wanted.contains(&byte) => count += 1,
            _ => {}
        }
    }
    count
}

fn update_of(
    target: MutationTarget,
    commands: Vec<Command>,
) -> Result<(Update, RequestExtras), Problem> {
    let MutationTarget { name, contexts, request, retry, options, extras } = target;
    if !contexts.is_empty() {
        let detail = if name.bucket.is_linearizable() {
            "typed values have no context; send If-Match instead of Dynamo-Context"
        } else {
            "typed values merge by themselves; leave out Dynamo-Context"
        };
        return Err(Problem::new(ProblemKind::InvalidContext, detail));
    }
    if extras.expiry.is_some() {
        let detail = "a typed value takes its expiry from a command, such as `expire`";
        return Err(Problem::new(ProblemKind::InvalidParameter, detail));
    }
    let mut update = Update::new(name, commands, request);
    (update.retry, update.atomic, update.options) = (retry && !update.is_read(), true, options);
    Ok((update, extras))
}

async fn run(
    state: &HttpState,
    update: Update,
    extras: RequestExtras,
) -> Result<(Updated, ReplyExtras), Problem> {
    let (is_retry, changes) = (update.retry, !update.is_read());
    let (reply, extras) = ask(state, StoreRequest::Update(update).with(extras)).await?;
    Ok((updated_of(state, reply, is_retry, changes)?, extras))
}

/// A command that fails is a problem, because it keeps the others from taking effect.
pub(super) fn updated_of(
    state: &HttpState,
    reply: Reply,
    is_retry: bool,
    changes: bool,
) -> Result<Updated, Problem> {
    let updated = match reply {
        Reply::Updated(updated) => updated,
        other if changes && state.settings.distinct_zones => {
            return Err(unexpected(other).counted_by_zone());
        }
        other => return Err(unexpected(other)),
    };
    check_commands(&updated, is_retry)?;
    Ok(updated)
}

/// Reports the first command that failed.
pub(super) fn check_commands(updated: &Updated, is_retry: bool) -> Result<(), Problem> {
    let Some((index, error)) = updated.first_failure() else { return Ok(()) };
    let kind = match error {
        CommandError::Unavailable if is_retry => ProblemKind::OutcomeUnknown,
        CommandError::Unavailable => ProblemKind::NotEnoughReplicas,
        CommandError::TooLarge | CommandError::ResultTooLarge | CommandError::OutOfTime => {
            ProblemKind::ValueTooLarge
        }
        CommandError::Postponed => {
            let detail =
                "the results together are too large, or the commands too long; send fewer at once";
            return Err(Problem::new(ProblemKind::ValueTooLarge, detail));
        }
        _ => ProblemKind::CommandRefused,
    };
    Err(Problem::new(kind, format!("commands[{index}]: {}", describe_command(error))))
}

/// The response with the JSON that `body` makes of some outcomes.
async fn json<B: Serialize>(
    state: &HttpState,
    outcomes: Vec<Outcome>,
    body: impl FnOnce(&[Outcome]) -> B + Send + 'static,
) -> Result<Response<Body>, NoRoom> {
    let bytes: usize = outcomes.iter().map(Outcome::size).sum();
    let elements: usize = outcomes.iter().map(Outcome::element_count).sum();
    let is_short = bytes <= SMALL_BYTES_MAX && elements <= SHORT_ELEMENTS_MAX;
    let encode = move |door: &Door| {
        let text = serde_json::to_vec(&body(&outcomes))
            .expect("strings and finite numbers can be written");
        // Give spare capacity back, because a response counts by its length.
        let text = Bytes::from(text.into_boxed_slice());
        Ok(door.reserve_reply(text.len())?.tie_to(text))
    };
    let text = if is_short {
        encode(&state.door)
    } else {
        // The values wait for their turn, and may keep a whole record in memory meanwhile.
        let (door, waiting) = (state.door.clone(), state.door.reserve_reply(bytes)?);
        let encode = move || {
            drop(waiting);
            encode(&door)
        };
        state.door.build(encode).await
    };
    Ok(json_response(text?.into()))
}

fn no_content() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

fn with_deadline(mut response: Response<Body>, expires_at: Option<WallTime>) -> Response<Body> {
    response.headers_mut().extend(expires_at.map(expiry_header));
    response
}

fn with_headers(
    mut response: Response<Body>,
    updated: &Updated,
    &ReplyExtras { quorum, version, .. }: &ReplyExtras,
) -> Response<Body> {
    conditions::name_version(response.headers_mut(), version);
    if let Some(receipt) = updated.receipt {
        response.headers_mut().insert(RECEIPT, receipt_value(receipt, quorum));
    }
    if quorum != QuorumMet::Regular {
        response.headers_mut().insert(QUORUM, HeaderValue::from_static(quorum.name()));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_in_strings_do_not_count() {
        assert_eq!(count_outside_strings(r#"["a,b", "\",", "\\", 1]"#, b","), 3);
    }

    #[test]
    fn packed_members_are_unchanged_and_lie_side_by_side() {
        let parsed = parse_commands(br#"{"commands":[{"op":"add-members","members":["a","b"]}]}"#);
        let commands = parsed.unwrap();
        let packed = in_one_buffer(commands.clone());
        assert_eq!(packed, commands);
        let [Command::AddMembers { members }] = &packed[..] else { panic!("{packed:?}") };
        // Only the member and the length of the next one lie between their beginnings.
        assert_eq!(members[1].as_ptr().addr() - members[0].as_ptr().addr(), 2);
    }
}
