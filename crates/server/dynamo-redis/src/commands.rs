//! Turns a request into a plan: finds its command, checks it, and reads its arguments.
//!
//! The checks come in the order in which Redis makes them, so a request with two mistakes gets the
//! same error. To add a command, give it a row in `table` and one in `docs/use/redis.md`.

mod calls;
mod combinations;
mod connection;
mod expiry;
mod hashes;
mod info;
mod keys;
mod known;
mod lcs;
mod listing;
mod long_plans;
mod members;
mod multi;
mod refused;
mod scripts;
mod server;
mod sets;
mod slowlog;
mod sort;
mod sorted_sets;
mod strings;
mod table;
mod texts;
mod watch;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_service::metrics::Route;
use dynamo_service::problem::ProblemKind;
use dynamo_service::quota::SMALL_BYTES_MAX;
use tokio::sync::oneshot;

use crate::arguments::Arguments;
use crate::error::{Error, QUOTED_BYTES_MAX, quoted};
use crate::pipeline::Envelope;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::request::{Request, Skipped, WORD_OVERHEAD};
use crate::session::Session;
use table::COMMANDS;

pub(crate) use calls::Calls;
pub(crate) use watch::Watch;

/// The commands whose second word names a subcommand.
const CONTAINERS: [&str; 6] = ["client", "command", "config", "memory", "script", "slowlog"];

/// The memory of a step and its outcome, until the command is answered.
const STEP_BYTES: usize = 384;

static BY_NAME: LazyLock<BTreeMap<&str, &Spec>> =
    LazyLock::new(|| COMMANDS.iter().map(|spec| (spec.name, spec)).collect());

type Planned = Result<Plan, Error>;

/// Reads a command's arguments, and makes its plan.
enum Handler {
    Data(fn(Arguments) -> Planned),
    Session(fn(&mut Session, Arguments) -> Planned),
}

/// One command.
struct Spec {
    /// In lower case. A subcommand is written `client|id`.
    name: &'static str,
    /// The number of words, the name included. A negative number is a minimum.
    arity: i8,
    class: Class,
    plan: Handler,
}

/// What a command needs of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Nothing.
    Handshake,
    /// A valid token.
    Connection,
    /// A valid token; the command prepares, begins or ends a transaction.
    Control,
    /// The permission to read the selected database.
    Read,
    /// The same; the command walks through its keys.
    List,
    /// The permission to write to the selected database.
    Write,
    /// The permission `admin`, which the deletion of a bucket needs over HTTP too.
    Flush,
}

/// A request that stands behind a plan which only waits. No other request of its connection is in progress when
/// that wait ends.
pub(crate) enum Deferred {
    /// It waits for its turn, or until the scripts that it names are fetched.
    Unplanned(Request),
    /// Another thread plans it, and returns the [lent](Session::lend) session too.
    Planned(oneshot::Receiver<Box<(Session, (Plan, Envelope))>>),
}

/// Plans a request, or queues it in the open transaction. If it names a script that this node lacks,
/// or has very many keys, the plan only waits, and [`resume`] follows. `has_room` is asked for the memory of a large plan,
/// before that is made.
pub(crate) fn receive(
    session: &mut Session,
    request: Request,
    has_room: impl FnOnce(usize) -> bool,
) -> (Plan, Envelope) {
    session.refresh();
    let wait = texts::fetch_for(session, &request.words);
    let Some(wait) = wait.or_else(|| long_plans::turn_for(session, &request)) else {
        return plan(session, request, has_room);
    };
    let envelope = Envelope { bytes: request.bytes, ..Envelope::new(session.version) };
    session.deferred = Some(Deferred::Unplanned(request));
    (wait, envelope)
}

/// Goes on with the request whose wait has ended, if there is one. Its plan may be another wait.
pub(crate) fn resume(
    session: &mut Session,
    has_room: impl FnOnce(usize) -> bool,
) -> Option<(Plan, Envelope)> {
    match session.deferred.take()? {
        Deferred::Unplanned(request) => {
            session.refresh();
            Some(long_plans::plan_after_wait(session, request, has_room))
        }
        Deferred::Planned(mut made) => {
            let planned;
            (*session, planned) = *made.try_recv().expect("the wait ends after the planning");
            Some(planned)
        }
    }
}

fn plan(
    session: &mut Session,
    request: Request,
    has_room: impl FnOnce(usize) -> bool,
) -> (Plan, Envelope) {
    let queued_before = session.queued_bytes();
    let (mut route, mut bytes) = (None, request.bytes);
    let found = find(&request.words);
    let command = found.as_ref().ok().map(|spec| spec.name);
    let envelope = envelope_of(session, &request, command);
    if let Ok(spec) = found {
        session.shared.metrics.count_command(spec.name);
        route = spec.route().filter(|_| session.transaction.is_none() || !spec.waits_for_exec());
    }
    let allowed = found.and_then(|spec| {
        spec.check_access(session)?;
        let steps = steps_max(session, spec, &request);
        let steps_bytes = STEP_BYTES * steps;
        let fits = steps_bytes <= SMALL_BYTES_MAX || has_room(bytes + steps_bytes);
        if fits { Ok((spec, steps)) } else { Err(Error::no_room("requests")) }
    });
    let plan = match allowed {
        Err(error) => refuse_request(session, &request, error),
        Ok((spec, _)) if session.transaction.is_some() && spec.waits_for_exec() => {
            bytes = 0;
            queue(session, request)
        }
        Ok((spec, steps)) => {
            let mut plan = run(session, spec, request.words).unwrap_or_else(Plan::reply);
            debug_assert!(plan.parts() <= 2 * steps.max(1), "MANY_KEYS lacks {}", spec.name);
            if let Some(watch) = &session.watch {
                plan = watch.follow(plan);
            }
            bytes += STEP_BYTES * plan.parts().saturating_sub(1);
            if matches!(plan, Plan::Sequence(_)) {
                bytes += queued_before;
                route = Some(if plan.writes() { Route::Put } else { Route::Get });
            }
            plan
        }
    };
    (
        plan,
        Envelope { version: session.version, route: route.or(envelope.route), bytes, ..envelope },
    )
}

/// The envelope of a request that is neither a read nor a write. `command` is `None` if [`find`] has refused it.
fn envelope_of(session: &Session, request: &Request, command: Option<&'static str>) -> Envelope {
    Envelope {
        command,
        name: command.or_else(|| known_name(&request.words)),
        received_bytes: request.bytes.saturating_sub(request.words.len() * WORD_OVERHEAD),
        ..Envelope::of_request(session.version)
    }
}

/// About how many steps the plan of a request may have: one for each word that may be a key.
fn steps_max(session: &Session, spec: &Spec, request: &Request) -> usize {
    match &session.transaction {
        Some(queued) if spec.name == "exec" => {
            let steps = |it: &Request| {
                let is_named = |name: &&str| it.words[0].eq_ignore_ascii_case(name.as_bytes());
                if table::MANY_KEYS.iter().any(is_named) { it.words.len() } else { 1 }
            };
            queued.requests.iter().map(steps).sum()
        }
        None if request.words.len() > 2 && table::MANY_KEYS.contains(&spec.name) => {
            request.words.len()
        }
        Some(_) | None => 0,
    }
}

/// Answers a request that the parser has passed over.
pub(crate) fn receive_skipped(session: &mut Session, reason: Skipped) -> (Plan, Envelope) {
    let error = match reason {
        Skipped::TooLarge => too_large("request", session),
        Skipped::NoRoom => Error::no_room("requests"),
    };
    (refuse(session, error), Envelope { route: Some(Route::Put), ..Envelope::new(session.version) })
}

/// Refuses a request that has arrived after its connection was told to close.
pub(crate) fn receive_while_closing(
    session: &mut Session,
    request: &Request,
    reason: Error,
) -> (Plan, Envelope) {
    let spec = find(&request.words).ok();
    let envelope = envelope_of(session, request, spec.map(|spec| spec.name));
    let plan = refuse_request(session, request, reason);
    (plan, Envelope { route: spec.and_then(Spec::route).or(envelope.route), ..envelope })
}

/// The name of a request's command in the form of [`Spec::name`], and its container if it has one.
fn name_of(words: &[Bytes]) -> (String, Option<&'static str>) {
    let mut name = quoted(&words[0]).to_ascii_lowercase();
    let container = CONTAINERS.into_iter().find(|container| *container == name);
    if let Some((container, subcommand)) = container.zip(words.get(1)) {
        name = format!("{container}|{}", quoted(subcommand).to_ascii_lowercase());
    }
    (name, container)
}

/// The name of a refused command, if Redis has it. Any other word could be a token, and must not be logged.
fn known_name(words: &[Bytes]) -> Option<&'static str> {
    let (name, container) = name_of(words);
    BY_NAME.get(name.as_str()).map(|spec| spec.name).or_else(|| refused::name(&name)).or(container)
}

fn find(words: &[Bytes]) -> Result<&'static Spec, Error> {
    let (name, container) = name_of(words);
    // A subcommand takes two words, so `client|id` as one word is no command.
    let found = BY_NAME.get(name.as_str()).filter(|_| !words[0].contains(&b'|'));
    let Some(spec) = found else {
        return Err(refused::refusal(&name).unwrap_or_else(|| unknown(container, words)));
    };
    let needed = usize::from(spec.arity.unsigned_abs());
    if words.len() == needed || (spec.arity < 0 && words.len() > needed) {
        return refused::refusal_of_form(spec.name, words).map_or(Ok(spec), Err);
    }
    Err(Error::arity(spec.name))
}

fn unknown(container: Option<&str>, words: &[Bytes]) -> Error {
    match (container, words) {
        (Some(container), [_, subcommand, ..]) => {
            let (subcommand, container) = (quoted(subcommand), container.to_ascii_uppercase());
            Error::naming(format!("unknown subcommand '{subcommand}'. Try {container} HELP."))
        }
        (Some(container), _) => Error::arity(container),
        (None, _) => {
            let mut beginning = String::new();
            for word in &words[1..] {
                let room = QUOTED_BYTES_MAX.saturating_sub(beginning.len());
                if room == 0 {
                    break;
                }
                beginning += &format!("'{}' ", quoted(&word[..word.len().min(room)]));
            }
            let name = quoted(&words[0]);
            Error::naming(format!(
                "unknown command '{name}', with args beginning with: {beginning}"
            ))
        }
    }
}

/// Like [`refuse`], but a refused `EXEC` also ends its transaction.
fn refuse_request(session: &mut Session, request: &Request, error: Error) -> Plan {
    if !request.words[0].eq_ignore_ascii_case(b"exec") {
        return refuse(session, error);
    }
    (session.transaction, session.watch) = (None, None);
    let reason = format!("{} {}", error.code, error.text);
    let reason = reason.strip_prefix("ERR ").unwrap_or(&reason);
    let text = format!("Transaction discarded because of: {reason}").into();
    Plan::reply(Error { code: "EXECABORT", text, ..error })
}

/// A refused command makes its transaction fail.
fn refuse(session: &mut Session, error: Error) -> Plan {
    if let Some(transaction) = &mut session.transaction {
        transaction.abort();
    }
    Plan::reply(error)
}

fn queue(session: &mut Session, request: Request) -> Plan {
    if session.queued_bytes() + request.bytes > session.shared.request_bytes_max() {
        return refuse(session, too_large("transaction", session));
    }
    session.transaction.as_mut().expect("a transaction is open").queue(request);
    Plan::reply(Reply::Status("QUEUED"))
}

fn too_large(what: &str, session: &Session) -> Error {
    let (limit, value) = (session.shared.request_bytes_max(), session.shared.settings.limits);
    let detail = format!(
        "a {what} has at most {limit} bytes, and a value {}; nothing was applied",
        value.value_bytes_max
    );
    Error::problem(ProblemKind::ValueTooLarge, detail)
}

fn run(session: &mut Session, spec: &Spec, words: Vec<Bytes>) -> Planned {
    let (now, seed) = (session.shared.store.clock.now().wall, session.seeds.next());
    let mut arguments = Arguments::new(spec.name, words, session.bucket().clone(), now, seed);
    arguments.budget = session.budget.clone();
    let plan = match spec.plan {
        Handler::Data(plan) => plan(arguments),
        Handler::Session(plan) => plan(session, arguments),
    };
    match plan? {
        Plan::Steps(steps, _) if steps.len() > 1 && session.bucket().is_linearizable() => {
            Err(Error::not_atomic(spec.name))
        }
        plan => Ok(plan),
    }
}

/// `CLIENT HELP` and the like: the subcommands that exist here.
fn help(_: &mut Session, arguments: Arguments) -> Planned {
    let container = arguments.command.trim_end_matches("help");
    let names = COMMANDS.iter().map(|spec| spec.name).filter(|name| name.starts_with(container));
    Ok(Plan::reply(Reply::array(names.map(|name| name.replace('|', " ").to_ascii_uppercase()))))
}

impl Spec {
    fn check_access(&self, session: &Session) -> Result<(), Error> {
        let needed = match self.class {
            Class::Handshake => return Ok(()),
            Class::Connection | Class::Control => return session.credential(self.name).map(drop),
            Class::Read | Class::List => Permission::Read,
            Class::Write => Permission::Write,
            Class::Flush => Permission::Admin,
        };
        session.authorize(self.name, needed, session.bucket())
    }

    fn waits_for_exec(&self) -> bool {
        self.class != Class::Control && !matches!(self.name, "quit" | "reset")
    }

    fn route(&self) -> Option<Route> {
        match self.class {
            Class::Handshake | Class::Connection | Class::Control => None,
            Class::Flush => Some(Route::Buckets),
            Class::Read => Some(Route::Get),
            Class::List => Some(Route::List),
            Class::Write => Some(Route::Put),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The commands that the first column of a section's tables names.
    fn documented(heading: &str) -> BTreeSet<String> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/use/redis.md");
        let page = std::fs::read_to_string(path).unwrap();
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let cells = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" |").next());
        let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        names.map(|name| name.to_ascii_lowercase().replace(' ', "|")).collect()
    }

    #[test]
    fn the_page_lists_exactly_the_commands_there_are() {
        assert_eq!(BY_NAME.len(), COMMANDS.len(), "a command has two rows");
        assert_eq!(documented("Commands"), BY_NAME.keys().map(ToString::to_string).collect());
    }

    #[test]
    fn no_command_of_redis_is_unknown() {
        let lines = include_str!("commands/redis-7.0.txt").lines().skip(1);
        let names: Vec<_> = lines.flat_map(str::split_whitespace).collect();
        assert_eq!(names.len(), 366);
        let is_unknown = |name: &&str| {
            let words: Vec<_> = name.split('|').map(|word| word.to_owned().into()).collect();
            find(&words).is_err_and(|error| error.text.starts_with("unknown "))
        };
        assert_eq!(names.into_iter().filter(is_unknown).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn the_page_lists_exactly_the_refused_commands() {
        let refused = refused::REFUSED.iter().flat_map(|(_, names)| names.split_whitespace());
        let refused: BTreeSet<_> = refused.map(ToOwned::to_owned).collect();
        assert!(refused.iter().all(|name| !BY_NAME.contains_key(name.as_str())));
        assert_eq!(documented("What is refused"), refused);
    }
}
