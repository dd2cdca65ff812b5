//! Reads a database of a running Redis server, for `import` and `verify`.
//!
//! `address` parses the URL and keeps its password out of messages, `server` sends commands, and
//! `values` reads the keys of one page of `SCAN`. No command changes the server or blocks it for long.

mod address;
mod server;
mod values;

use std::collections::BTreeMap;

use anyhow::Context as _;
use dynamo_client::{Bytes, Key, Kind};
use redis::cmd;

use crate::import_file::Entry;
use crate::output;
use server::{Server, parse};

pub use address::RedisUrl;
pub(crate) use address::without_passwords;

/// Keys that one `SCAN` asks for. They share their round trips, and take the server a few
/// milliseconds.
const KEYS_PER_SCAN: usize = 1000;
/// Types whose skipped keys are counted separately: more than all common modules define.
const OTHER_TYPES_MAX: usize = 32;
/// Skipped keys that are named, for each type.
const NAMED_KEYS_MAX: usize = 3;
/// Bytes of a key in a message. A key of Redis can have 512 MiB.
const SHOWN_BYTES_MAX: usize = 80;

/// A connection to a database.
#[derive(Debug)]
pub(crate) struct RedisSource {
    server: Server,
    keys: u64,
}

/// The keys of one type that Dynamo does not have.
#[derive(Default)]
struct Skipped {
    count: u64,
    first_keys: Vec<String>,
}

impl RedisSource {
    /// Connects, and warns of data that the database does not hold. Blocks the thread.
    pub(crate) fn open(url: &RedisUrl) -> anyhow::Result<Self> {
        let mut server = Server::connect(url.parse()?)?;
        let database = format!("db{}:", server.database());
        let [keys, cluster, keyspace] = server.ask_each([
            cmd("DBSIZE"),
            cmd("INFO").arg("cluster").clone(),
            cmd("INFO").arg("keyspace").clone(),
        ])?;
        // Hosted servers often forbid `INFO`. The import does not depend on it.
        let lines = |info| parse::<String>(info).unwrap_or_default();
        if lines(cluster).contains("cluster_enabled:1") {
            output::note(
                "warning: the server is one shard of a cluster; repeat this for the others",
            );
        }
        for line in lines(keyspace).lines().filter(|line| !line.starts_with(&database)) {
            if let Some((number, _)) = line.strip_prefix("db").and_then(|it| it.split_once(':')) {
                output::note(&format!(
                    "database {number} has keys too; end the URL with /{number}"
                ));
            }
        }
        let keys = parse(keys).context("cannot count the keys")?;
        Ok(Self { server, keys })
    }

    /// How many keys the database had at the start.
    pub(crate) fn count(&self) -> u64 {
        self.keys
    }

    /// Passes each key to `take`, and at the end a warning for each type that was skipped. A key
    /// may come twice. Blocks the thread.
    pub(crate) fn read(
        mut self,
        mut take: impl FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (mut cursor, mut skipped) = (0_u64, BTreeMap::<String, Skipped>::new());
        loop {
            let scan = cmd("SCAN").arg(cursor).arg("COUNT").arg(KEYS_PER_SCAN).clone();
            let [page] = self.server.ask_each([scan])?;
            let (next, names): (u64, Vec<Vec<u8>>) = parse(page).context("cannot list the keys")?;
            let mut keys = Vec::new();
            for name in names {
                let name = Bytes::from(name);
                match Key::new(name.clone()) {
                    Ok(key) => keys.push(key),
                    Err(error) => take(Entry::Bad(format!("`{}`: {error}", shown(&name))))?,
                }
            }
            let types = self.server.ask(keys.iter().map(|key| on_key("TYPE", key)))?;
            let mut supported = Vec::new();
            for (key, reply) in keys.into_iter().zip(types) {
                match &*parse::<String>(reply).context("cannot read the type of a key")? {
                    "string" => supported.push((key, Kind::String)),
                    "set" => supported.push((key, Kind::Set)),
                    "hash" => supported.push((key, Kind::Hash)),
                    "zset" => supported.push((key, Kind::SortedSet)),
                    // The key was deleted or has expired since the scan.
                    "none" => {}
                    other => skip(&mut skipped, other, &key),
                }
            }
            values::read(&mut self.server, supported, &mut take)?;
            if next == 0 {
                break;
            }
            cursor = next;
        }
        skipped.into_iter().try_for_each(|(name, Skipped { count, first_keys })| {
            let rest = if count > first_keys.len() as u64 { ", …" } else { "" };
            let keys = format!("`{}`{rest}", first_keys.join("`, `"));
            let message = format!("skipped {count} keys of the unsupported type {name}: {keys}");
            take(Entry::Skipped { count, message })
        })
    }
}

fn skip(skipped: &mut BTreeMap<String, Skipped>, name: &str, key: &Key) {
    let has_room = skipped.len() < OTHER_TYPES_MAX || skipped.contains_key(name);
    let of_type = skipped.entry(if has_room { name } else { "(other)" }.to_owned()).or_default();
    of_type.count += 1;
    if of_type.first_keys.len() < NAMED_KEYS_MAX {
        of_type.first_keys.push(shown(key.as_bytes()));
    }
}

fn on_key(command: &str, key: &Key) -> redis::Cmd {
    cmd(command).arg(&key.as_bytes()[..]).clone()
}

fn shown(key: &[u8]) -> String {
    let start = &key[..key.len().min(SHOWN_BYTES_MAX)];
    output::harmless(start) + if start.len() < key.len() { "…" } else { "" }
}
