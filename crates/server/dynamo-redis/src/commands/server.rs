//! What clients and tools ask about the server.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dynamo_service::problem::ProblemKind;
use dynamo_types::limits::REDIS_DATABASES;

use super::listing::checked_pattern;
use super::{BY_NAME, CONTAINERS, Planned, Session};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::glob;
use crate::plan::Plan;
use crate::reply::Reply;

/// The release of Redis whose replies these are. Clients choose their commands by it.
pub(super) const REDIS_VERSION: &str = "7.0.15";

/// `ROLE`: every node takes writes, and none sends a Redis replica a stream that would have an offset.
pub(super) fn role(_: &mut Session, _: Arguments) -> Planned {
    Ok(Plan::reply(Reply::Array(vec![
        "master".into(),
        Reply::Integer(0),
        Reply::Array(Vec::new()),
    ])))
}

/// `LOLWUT`: the version, without a picture.
pub(super) fn lolwut(_: Arguments) -> Planned {
    Ok(Plan::reply(Reply::Text(format!("Dynamo ver. {}\n", env!("CARGO_PKG_VERSION")))))
}

/// `COMMAND COUNT`: the commands that work, without their subcommands.
pub(super) fn command_count(_: Arguments) -> Planned {
    Ok(Plan::reply(Reply::count(command_names().iter().filter(|one| !one.contains('|')).count())))
}

/// `COMMAND LIST`: the commands and subcommands that work.
pub(super) fn command_list(mut arguments: Arguments) -> Planned {
    let mut names: Vec<Bytes> = command_names().into_iter().map(Bytes::from).collect();
    if arguments.take("filterby") {
        let (filter, word) = (arguments.word()?.to_ascii_lowercase(), arguments.word()?);
        match &filter[..] {
            b"pattern" => {
                let pattern = checked_pattern(word.to_ascii_lowercase().into())?;
                names = glob::Matcher::new().filter(&pattern, names, |name| name)?;
            }
            b"module" => names.clear(),
            b"aclcat" => {
                let detail = "Dynamo has no ACL categories; filter by a pattern";
                return Err(Error::problem(ProblemKind::Unsupported, detail));
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    arguments.expect_at_most(0)?;
    Ok(Plan::reply(Reply::array(names)))
}

fn command_names() -> BTreeSet<&'static str> {
    BY_NAME.keys().copied().chain(CONTAINERS).collect()
}

/// The parameters that clients and tools read, as far as they have a true answer.
pub(super) fn config_get(session: &mut Session, arguments: Arguments) -> Planned {
    let settings = &session.shared.settings;
    let parameters = BTreeMap::from([
        ("appendonly", "yes".to_owned()),
        // Tools select every number below this one, so it leaves out the linearizable databases.
        ("databases", REDIS_DATABASES.to_string()),
        ("maxclients", settings.redis.connections_max.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("proto-max-bulk-len", settings.limits.value_bytes_max.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", settings.slow_threshold.as_micros().to_string()),
        ("timeout", settings.redis.idle_timeout.as_secs().to_string()),
    ]);
    let patterns: Vec<_> = arguments.left().iter().map(|word| word.to_ascii_lowercase()).collect();
    let (mut matcher, mut wanted) = (glob::Matcher::new(), BTreeMap::new());
    for (name, value) in parameters {
        for pattern in &patterns {
            if matcher.matches(pattern, name.as_bytes())? {
                wanted.insert(name, value);
                break;
            }
        }
    }
    Ok(Plan::reply(Reply::map(wanted)))
}

/// This node's clock, or in a script the time of its update.
pub(super) fn time(arguments: Arguments) -> Planned {
    let micros = arguments.now.0;
    let parts = [micros / 1_000_000, micros % 1_000_000];
    Ok(Plan::reply(Reply::array(parts.map(|part| part.to_string()))))
}
