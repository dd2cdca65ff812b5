//! What clients and tools ask about the server.

use std::collections::BTreeMap;

use dynamo_types::limits::REDIS_DATABASES;

use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::glob;
use crate::plan::Plan;
use crate::reply::Reply;

/// The release of Redis whose replies these are. Clients choose their commands by it.
pub(super) const REDIS_VERSION: &str = "7.0.15";

pub(super) fn info(session: &mut Session, arguments: Arguments) -> Planned {
    let shared = &session.shared;
    let uptime = shared.store.clock.monotonic().saturating_since(dynamo_types::Instant::ZERO);
    let server = format!(
        "redis_version:{REDIS_VERSION}\nredis_mode:standalone\nserver_name:dynamo\n\
         dynamo_version:{}\nuptime_in_seconds:{}\n",
        env!("CARGO_PKG_VERSION"),
        uptime.as_secs()
    );
    let clients = format!(
        "connected_clients:{}\nmaxclients:{}\n",
        shared.metrics.connections(),
        shared.settings.redis.connections_max
    );
    let stats = format!("total_commands_processed:{}\n", shared.metrics.commands());
    let sections = [
        ("Server", server.as_str()),
        ("Clients", &clients),
        ("Memory", "maxmemory:0\nmaxmemory_policy:noeviction\n"),
        ("Persistence", "loading:0\n"),
        ("Stats", &stats),
        ("Replication", "role:master\nconnected_slaves:0\n"),
        ("Cluster", "cluster_enabled:0\n"),
    ];
    let is_asked = |name: &&str| {
        arguments.left().iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all =
        arguments.left().is_empty() || ["default", "all", "everything"].iter().any(is_asked);
    let wanted = sections.iter().filter(|(name, _)| wants_all || is_asked(name));
    let texts: Vec<_> = wanted.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    Ok(Plan::reply(Reply::Text(texts.join("\n").replace('\n', "\r\n"))))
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
