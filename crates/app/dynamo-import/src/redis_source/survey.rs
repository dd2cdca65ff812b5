//! Finds out what an import of one database of this server would leave out.
//!
//! A user who may only read has no right to `INFO`, and hosted servers often forbid it too. Every
//! user may send `HELLO`.

use std::collections::BTreeMap;

use redis::{Value, cmd};

use super::connection::parse;
use super::server::Server;

/// Databases that are tried without `INFO`. Servers have 16 by default.
const DATABASES_TRIED_MAX: u32 = 256;

/// The lines to show before an import.
pub(super) fn warnings(server: &mut Server) -> anyhow::Result<Vec<String>> {
    let [hello, cluster, replication, keyspace] = server.ask_each([
        cmd("HELLO").arg(2).clone(),
        cmd("INFO").arg("cluster").clone(),
        cmd("INFO").arg("replication").clone(),
        cmd("INFO").arg("keyspace").clone(),
    ])?;
    let hello: BTreeMap<String, Value> = parse(hello).unwrap_or_default();
    let greets = |name: &str, text: &str| {
        hello.get(name).map(|it| parse::<String>(it.clone()).is_ok_and(|it| it == text))
    };
    let has = |info: &Value, text| parse::<String>(info.clone()).ok().map(|it| it.contains(text));

    let mut warnings = Vec::new();
    let is_shard = greets("mode", "cluster").or(has(&cluster, "cluster_enabled:1"));
    warnings.extend(match is_shard {
        Some(true) => Some("the server is one shard of a cluster; repeat this for the others"),
        Some(false) => None,
        None => Some("the server does not say whether it is one shard of a cluster, or a replica"),
    });
    if greets("role", "replica").or(has(&replication, "role:slave")) == Some(true) {
        warnings.push(match has(&replication, "master_link_status:up") {
            Some(true) => "the server is a replica, so it may lack the last writes of its primary",
            Some(false) => "the server is a replica that has lost its primary, so its data is old",
            None => "the server is a replica, and does not say whether it reaches its primary",
        });
    }
    let mut lines: Vec<String> = warnings.iter().map(|text| format!("warning: {text}")).collect();
    let databases = match parse::<String>(keyspace) {
        Ok(info) => Some(info.lines().filter_map(database_of).collect()),
        Err(_) if is_shard == Some(true) => Some(Vec::new()),
        Err(_) => try_databases(server)?,
    };
    let Some(databases) = databases else {
        lines.push("warning: the server does not say whether other databases have keys".to_owned());
        return Ok(lines);
    };
    let others = databases.into_iter().filter(|number| *number != server.database());
    lines.extend(others.map(|it| format!("database {it} has keys too; end the URL with /{it}")));
    Ok(lines)
}

/// Reads a line such as `db3:keys=9`.
fn database_of(line: &str) -> Option<u32> {
    line.strip_prefix("db")?.split_once(':')?.0.parse().ok()
}

/// The databases that have keys, or `None` if the user may not select them.
fn try_databases(server: &mut Server) -> anyhow::Result<Option<Vec<u32>>> {
    let select = |number: u32| cmd("SELECT").arg(number).clone();
    // One round trip, which ends in the import's own database. So repeating it does no harm.
    let tries = (0..DATABASES_TRIED_MAX).flat_map(|number| [select(number), cmd("DBSIZE")]);
    let replies = server.ask(tries.chain([select(server.database())]))?;
    let mut filled = Vec::new();
    for (number, pair) in (0..).zip(replies.as_chunks::<2>().0) {
        match (parse::<()>(pair[0].clone()), parse::<u64>(pair[1].clone())) {
            (Ok(()), Ok(keys)) => filled.extend((keys > 0).then_some(number)),
            _ if number == 0 => return Ok(None),
            _ => break,
        }
    }
    parse::<()>(replies[replies.len() - 1].clone())?;
    Ok(Some(filled))
}
