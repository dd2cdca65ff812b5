//! `INFO`: the fields of Redis that have a true answer here. `docs/operate/monitoring.md` explains them.

use std::sync::Arc;

use dynamo_config::access::Permission;
use dynamo_service::metrics::{process_cpu, resident_bytes};
use dynamo_types::Instant;

use super::server::REDIS_VERSION;
use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::key_counts::databases;
use crate::metrics::Totals;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::shared::Shared;

const KEYSPACE: &str = "Keyspace";
/// As in Redis, this section is not among the default ones.
const COMMANDSTATS: &str = "Commandstats";

/// Makes the lines of a section; `None` leaves the section out.
type Lines = fn(&Report) -> Option<String>;

const SECTIONS: [(&str, Lines); 10] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", |_| Some("loading:0\n".to_owned())),
    ("Stats", stats),
    ("Replication", |_| Some("role:master\nconnected_slaves:0\n".to_owned())),
    ("CPU", cpu),
    (COMMANDSTATS, commandstats),
    ("Cluster", |_| Some("cluster_enabled:0\n".to_owned())),
    (KEYSPACE, keyspace),
];

/// What one client has asked for, and may see.
struct Report {
    shared: Arc<Shared>,
    sections: Vec<(&'static str, Lines)>,
    /// The databases whose keys the report counts.
    readable: Vec<u32>,
}

pub(super) fn info(session: &mut Session, arguments: Arguments) -> Planned {
    let words = arguments.left();
    let is_asked = |name: &str| words.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = is_asked("all") || is_asked("everything");
    let wants_default = words.is_empty() || is_asked("default");
    let is_wanted = |name| wants_all || (wants_default && name != COMMANDSTATS) || is_asked(name);
    let mut readable = Vec::new();
    if is_wanted(KEYSPACE) {
        let credential = session.credential(arguments.command)?;
        let allowed = databases().filter(|(_, bucket)| {
            credential.check(Permission::Read, Some(bucket.as_str())).is_ok()
        });
        readable.extend(allowed.map(|(number, _)| number));
    }
    let sections = SECTIONS.into_iter().filter(|(name, _)| is_wanted(name)).collect();
    let report = Report { shared: Arc::clone(&session.shared), sections, readable };
    // A task would divide a transaction, so there the last census must do.
    if report.readable.is_empty() || session.is_executing {
        return Ok(Plan::reply(report.reply()));
    }
    Ok(Plan::alone(async move {
        report.shared.key_counts.refresh().await;
        Ok(report.reply())
    }))
}

impl Report {
    fn reply(&self) -> Reply {
        let text = |(name, lines): &(&str, Lines)| Some(format!("# {name}\n{}", lines(self)?));
        let texts: Vec<_> = self.sections.iter().filter_map(text).collect();
        Reply::Text(texts.join("\n").replace('\n', "\r\n"))
    }
}

fn server(report: &Report) -> Option<String> {
    let uptime = report.shared.store.clock.monotonic().saturating_since(Instant::ZERO).as_secs();
    Some(format!(
        "redis_version:{REDIS_VERSION}\nredis_mode:standalone\nserver_name:dynamo\n\
         dynamo_version:{}\nprocess_id:{}\nuptime_in_seconds:{uptime}\nuptime_in_days:{}\n",
        env!("CARGO_PKG_VERSION"),
        std::process::id(),
        uptime / (24 * 60 * 60)
    ))
}

fn clients(Report { shared, .. }: &Report) -> Option<String> {
    Some(format!(
        "connected_clients:{}\nmaxclients:{}\nblocked_clients:0\n",
        shared.metrics.connections(),
        shared.settings.redis.connections_max
    ))
}

fn memory(_: &Report) -> Option<String> {
    // `redis-cli --stat` takes the first field that begins with `used_memory`.
    let used = resident_bytes().map(|bytes| {
        let mebibytes = bytes as f64 / f64::from(1 << 20);
        format!("used_memory:{bytes}\nused_memory_human:{mebibytes:.2}M\nused_memory_rss:{bytes}\n")
    });
    Some(used.unwrap_or_default() + "maxmemory:0\nmaxmemory_policy:noeviction\n")
}

fn stats(report: &Report) -> Option<String> {
    let Totals { accepted, refused, commands, bytes_read, bytes_written, hits, misses } =
        report.shared.metrics.totals();
    Some(format!(
        "total_connections_received:{accepted}\ntotal_commands_processed:{commands}\n\
         total_net_input_bytes:{bytes_read}\ntotal_net_output_bytes:{bytes_written}\n\
         rejected_connections:{refused}\nevicted_keys:0\n\
         keyspace_hits:{hits}\nkeyspace_misses:{misses}\n"
    ))
}

fn cpu(_: &Report) -> Option<String> {
    let (user, system) = process_cpu()?;
    let (user, system) = (user.as_secs_f64(), system.as_secs_f64());
    Some(format!("used_cpu_sys:{system:.6}\nused_cpu_user:{user:.6}\n"))
}

fn commandstats(report: &Report) -> Option<String> {
    let lines = report.shared.metrics.commands().into_iter().map(|(name, usage)| {
        let (calls, micros) = (usage.calls, usage.time.as_micros());
        let mean = micros as f64 / calls.max(1) as f64;
        format!("cmdstat_{name}:calls={calls},usec={micros},usec_per_call={mean:.2}\n")
    });
    Some(lines.collect())
}

fn keyspace(report: &Report) -> Option<String> {
    let counts = report.shared.key_counts.last().filter(|_| !report.readable.is_empty())?;
    let shown = counts.into_iter().filter(|(number, _)| report.readable.contains(number));
    // A census does not count deadlines, but the Prometheus exporter drops a line without these fields.
    let line = |(number, keys)| format!("db{number}:keys={keys},expires=nan,avg_ttl=nan\n");
    Some(shown.map(line).collect())
}
