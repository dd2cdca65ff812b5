//! `SCRIPT LOAD` and its relatives.
//!
//! Behind a load balancer, a client loads a script at one node and runs it at another. So the cluster
//! stores each loaded text under its SHA-1, and a node fetches the texts that it lacks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_datatypes::{Command, Expiry, Outcome};
use dynamo_lua::sha1_hex;
use dynamo_types::{Bucket, Key, ObjectName};

use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::interpreter::LuaInterpreter;
use crate::known_scripts;
use crate::loaded_scripts::LOADED_MAX;
use crate::plan::Plan;
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;

/// How long a text stays after its last load or fetch. A client loads a forgotten one again.
const KEPT_FOR: Expiry = Expiry::After(Duration::from_secs(30 * 24 * 3600));

const SHA1_DIGITS: usize = 40;

fn stored_name(sha1: &[u8]) -> ObjectName {
    ObjectName {
        bucket: Bucket::parse("@redis-scripts").expect("a good name"),
        key: Key::new(sha1.to_ascii_lowercase()).expect("a SHA-1 is a short key"),
    }
}

/// Accepts the scripts of any client, because applications load scripts that they never run.
pub(super) fn load(session: &mut Session, mut arguments: Arguments) -> Planned {
    let (text, interpreter) = (arguments.word()?, LuaInterpreter::new(session.shared.store.clock));
    if session.may(Permission::Script)
        && let Some(error) = interpreter.syntax_error(&text)
    {
        return Ok(Plan::Reply(Reply::Encoded(error)));
    }
    let loaded = session.shared.scripts.load(&text);
    let (sha1, reply) = (Arc::clone(&loaded.name), Reply::from(loaded.name.to_string()));
    // In a transaction, the write would be one to a second key.
    let is_shared = session.may(Permission::Script)
        && session.may(Permission::Write)
        && !session.is_executing
        && known_scripts::named(sha1.as_bytes()).is_none();
    let Some(value) = loaded.text.filter(|_| is_shared) else { return Ok(Plan::Reply(reply)) };
    let store = Command::Set { value, expiry: Some(KEPT_FOR), only_if: None, returns_old: false };
    let step = Step::new(stored_name(sha1.as_bytes()), vec![store]);
    let finish = move |steps: Vec<Outcomes>| {
        // This node has the script all the same, and other nodes ask the client for it.
        if let Some(Err(error)) = steps.first() {
            tracing::warn!(sha1 = &*sha1, error = %error.text, "cannot share a Lua script with the other nodes");
        }
        reply
    };
    Ok(Plan::Steps(vec![step], Box::new(finish)))
}

pub(super) fn exists(session: &mut Session, arguments: Arguments) -> Planned {
    Ok(Plan::reply(Reply::array(arguments.left().iter().map(|name| has(session, name)))))
}

pub(super) fn flush(session: &mut Session, mut arguments: Arguments) -> Planned {
    let _has_mode = arguments.take("sync") || arguments.take("async");
    let wrong = Error::mistake("SCRIPT FLUSH only support SYNC|ASYNC option");
    arguments.expect_at_most(0).map_err(|_| wrong)?;
    session.shared.scripts.flush();
    Ok(Plan::reply(Reply::OK))
}

fn has(session: &Session, name: &[u8]) -> bool {
    known_scripts::named(name).is_some() || session.shared.scripts.find(name).is_some()
}

/// A plan without a reply, which fetches the scripts that a request names and this node lacks.
pub(super) fn fetch_for(session: &Session, words: &[Bytes]) -> Option<Plan> {
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let names = match words {
        [first, _, ..] if is(first, "evalsha") || is(first, "evalsha_ro") => &words[1..2],
        [first, second, names @ ..] if is(first, "script") && is(second, "exists") => names,
        _ => return None,
    };
    let lacking = names.iter().filter(|name| name.len() == SHA1_DIGITS && !has(session, name));
    let names: Vec<ObjectName> = lacking.take(LOADED_MAX).map(|name| stored_name(name)).collect();
    if names.is_empty() || !session.may(Permission::Script) {
        return None;
    }
    let shared = Arc::clone(&session.shared);
    Some(Plan::alone(async move {
        for name in names {
            match shared.queues.run(name.clone(), Command::GetAndExpire { expiry: KEPT_FOR }).await
            {
                // Any client with access to that bucket may have written the text.
                Ok(Outcome::Value(Some(text)))
                    if sha1_hex(&mut [&text[..]].into_iter()).as_bytes() == name.key.as_bytes() =>
                {
                    shared.scripts.load(&text);
                }
                Ok(_) => {}
                // The client gets `NOSCRIPT`, and sends the text itself.
                Err(error) => {
                    tracing::warn!(error = %error.text, "cannot fetch a Lua script from the cluster");
                    break;
                }
            }
        }
        Ok(Reply::Sequence(Vec::new()))
    }))
}
