//! `EVAL` and its relatives. A script for one key runs at that key's home, and one without keys here.

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_datatypes::{Command, Outcome, Script};
use dynamo_lua::{TEXT_BYTES_MAX, declares_no_writes};
use dynamo_service::problem::ProblemKind;
use dynamo_types::{Key, ObjectName};

use super::{Planned, Session, known};
use crate::arguments::Arguments;
use crate::error::{ABORTED, CROSS_SLOT, Error, UNSUPPORTED};
use crate::interpreter::LuaInterpreter;
use crate::known_scripts;
use crate::loaded_scripts::Loaded;
use crate::plan::{Plan, unexpected};
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;

const NOT_LOADED: Error = Error::with_code("NOSCRIPT", "No matching script. Please use EVAL.");

/// What a command lets its script do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Reads,
    Writes,
}

pub(super) fn eval(session: &mut Session, mut arguments: Arguments, access: Access) -> Planned {
    let (text, keys) = (arguments.word()?, key_count(&mut arguments)?);
    run(session, session.shared.scripts.load(&text), keys, arguments, access)
}

pub(super) fn evalsha(session: &mut Session, mut arguments: Arguments, access: Access) -> Planned {
    let (name, keys) = (arguments.word()?, key_count(&mut arguments)?);
    if let Some(script) = known_scripts::named(&name).filter(|_| access == Access::Writes) {
        return known::run(session, script, keys, arguments);
    }
    run(session, session.shared.scripts.find(&name).ok_or(NOT_LOADED)?, keys, arguments, access)
}

/// Every script ends within its budget, so there is never one to kill.
pub(super) fn kill(_: &mut Session, _: Arguments) -> Planned {
    Err(Error::with_code("NOTBUSY", "No scripts in execution right now."))
}

fn key_count(arguments: &mut Arguments) -> Result<usize, Error> {
    match usize::try_from(arguments.integer()?) {
        Err(_) => Err(Error::mistake("Number of keys can't be negative")),
        Ok(count) if count > arguments.left().len() => {
            Err(Error::mistake("Number of keys can't be greater than number of args"))
        }
        Ok(count) => Ok(count),
    }
}

fn run(
    session: &Session,
    loaded: Loaded,
    keys: usize,
    mut arguments: Arguments,
    access: Access,
) -> Planned {
    if let Some(script) = loaded.known.filter(|_| access == Access::Writes) {
        return known::run(session, script, keys, arguments);
    }
    // A script's reply can show anything that it reads.
    for needed in [Permission::Script, Permission::Read] {
        session.authorize(arguments.command, needed, &arguments.bucket)?;
    }
    let (sha1, client) = (loaded.name.clone(), session.peer);
    // Some libraries hide every error. The node's log limits how often a warning repeats.
    let log = move |reason: &str| {
        tracing::warn!(sha1 = &*sha1, %client, reason, "refused a Lua script of a Redis client");
    };
    let found = script_of(session, loaded.text, keys, &mut arguments, access);
    let (script, key) = found.map_err(Error::loud).inspect_err(|error| log(error.code))?;
    let log_refusal = move |reply: Reply| {
        refusal_in(&reply).inspect(|code| log(code));
        reply
    };
    let Some(key) = key else {
        let (clock, patience) = (session.shared.store.clock, session.shared.store.patience);
        let interpreter = LuaInterpreter::new(clock).in_bucket(arguments.bucket.as_str());
        return Ok(Plan::alone(async move {
            let reply = interpreter.run_without_key(&script, patience).await;
            Ok(log_refusal(reply.map(Reply::Encoded).map_err(Error::loud).into()))
        }));
    };
    let name = ObjectName { bucket: arguments.bucket, key };
    let finish = move |mut steps: Vec<Outcomes>| {
        let outcome =
            steps.pop().and_then(|outcomes| outcomes.map(|mut all| all.pop()).transpose());
        log_refusal(match outcome.unwrap_or_else(|| Err(Error::mismatch())) {
            Ok(Outcome::Value(Some(reply))) => Reply::Encoded(reply),
            Ok(other) => unexpected(&other).loud().into(),
            Err(error) => error.loud().into(),
        })
    };
    let step = Step::new(name, vec![Command::Script(Box::new(script))]);
    Ok(Plan::Steps(vec![step], Box::new(finish)))
}

/// The script with its input, and its key if it has one.
fn script_of(
    session: &Session,
    text: Option<Bytes>,
    keys: usize,
    arguments: &mut Arguments,
    access: Access,
) -> Result<(Script, Option<Key>), Error> {
    let too_long = || {
        let detail = format!("a script has at most {TEXT_BYTES_MAX} bytes; shorten it");
        Error::problem(ProblemKind::ValueTooLarge, detail)
    };
    let mut script = Script::new(text.ok_or_else(too_long)?);
    script.keys = (0..keys).map(|_| arguments.word()).collect::<Result<_, _>>()?;
    if script.keys.windows(2).any(|pair| pair[0] != pair[1]) {
        let text = "a script takes one key, because different keys live on different nodes; keep its \
                    data in one key";
        return Err(Error { kind: ProblemKind::Unsupported, ..Error::with_code(CROSS_SLOT, text) });
    }
    script.arguments = arguments.rest();
    script.is_read = access == Access::Reads || declares_no_writes(&script.text);
    (script.seed, script.reply_format) = (arguments.seed, session.version as u8);
    let key = script.keys.first().cloned().map(Key::new).transpose()?;
    Ok((script, key))
}

/// The code of a reply that refuses a script. The text may quote the client's data.
fn refusal_in(reply: &Reply) -> Option<&'static str> {
    [ABORTED, CROSS_SLOT, UNSUPPORTED].into_iter().find(|code| match reply {
        Reply::Error(error) => error.code == *code,
        Reply::Encoded(bytes) => {
            bytes.strip_prefix(b"-").is_some_and(|text| text.starts_with(code.as_bytes()))
        }
        _ => false,
    })
}
