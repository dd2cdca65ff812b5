//! Reads a database of a running Redis server, for `import` and `verify`.
//!
//! `address` parses the URL and keeps its password out of messages, `server` sends commands over a
//! `connection`, and `values` reads the keys of one page of `SCAN`. `survey` and `field_expiry` find
//! what the import leaves out. No command changes the server or blocks it for long.

mod address;
mod connection;
mod field_expiry;
mod server;
mod survey;
mod values;

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, ensure};
use dynamo_bulk::reporter;
use dynamo_bulk::text::{counted, harmless};
use dynamo_client::{Bytes, Key, Kind};
use redis::{Value, cmd};

use crate::import_file::Entry;
use connection::parse;
use field_expiry::FieldExpiry;
use server::{Restarted, Server};

pub use address::{RedisUrl, without_passwords};

/// Keys that one `SCAN` asks for. They share their round trips, and take the server a few
/// milliseconds.
const KEYS_PER_SCAN: usize = 1000;
/// How often reading begins again with the first key. A server that restarts more often is broken.
const RESTARTS_MAX: u32 = 3;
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

/// Counts keys, and names the first ones.
#[derive(Default)]
struct Named {
    count: u64,
    first_keys: Vec<String>,
}

/// What one pass over the keys has left out.
#[derive(Default)]
struct LeftOut {
    /// By the name of a type that Dynamo does not have.
    skipped: BTreeMap<String, Named>,
    field_expiry: FieldExpiry,
}

type Take<'a> = &'a mut dyn FnMut(Entry) -> anyhow::Result<()>;

impl RedisSource {
    /// Connects, and warns of data that the database does not hold. Blocks the thread.
    pub(crate) fn open(url: &RedisUrl) -> anyhow::Result<Self> {
        let mut server = Server::connect(url.parse()?)?;
        let keys = count_keys(&mut server)?;
        survey::warnings(&mut server)?.iter().for_each(|line| reporter::note(line));
        Ok(Self { server, keys })
    }

    /// How many keys the database had at the start.
    pub(crate) fn count(&self) -> u64 {
        self.keys
    }

    /// Passes each key to `take`, and at the end a warning for all that was left out. A key may
    /// come twice. Blocks the thread.
    pub(crate) fn read(&mut self, take: Take<'_>) -> anyhow::Result<()> {
        for _ in 0..RESTARTS_MAX {
            match self.read_once(take) {
                Err(error) if error.is::<Restarted>() => {
                    // A server without persistence comes back empty. Few keys expire in minutes.
                    let (before, left) = (self.keys, count_keys(&mut self.server)?);
                    ensure!(
                        left >= before - before / 10,
                        "{Restarted}, and has only {left} of its {before} keys; repeat the command \
                         if that is right"
                    );
                    reporter::note(&format!("warning: {Restarted}; reading all keys again"));
                }
                read => return read,
            }
        }
        self.read_once(take)
    }

    /// Returns those of the keys that the database lacks. Blocks the thread.
    pub(crate) fn absent(&mut self, keys: Vec<Key>) -> anyhow::Result<Vec<Key>> {
        let types = self.server.ask(keys.iter().map(|key| on_key("TYPE", key)))?;
        let mut absent = Vec::new();
        for (key, reply) in keys.into_iter().zip(types) {
            if !is_elsewhere(&reply) && kind_of(&type_name(reply)?).is_none() {
                absent.push(key);
            }
        }
        Ok(absent)
    }

    fn read_once(&mut self, take: Take<'_>) -> anyhow::Result<()> {
        let (mut cursor, mut left_out) = (0, LeftOut::default());
        loop {
            cursor = self.read_page(cursor, &mut left_out, take)?;
            if cursor == 0 {
                left_out.field_expiry.flush(&mut self.server)?;
                return left_out.report(take);
            }
        }
    }

    /// Returns the next cursor.
    fn read_page(
        &mut self,
        cursor: u64,
        left_out: &mut LeftOut,
        take: Take<'_>,
    ) -> anyhow::Result<u64> {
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
            let name = type_name(reply)?;
            match kind_of(&name) {
                Some(kind) => supported.push((key, kind)),
                // The key was deleted or has expired since the scan.
                None if name == "none" => {}
                None => left_out.skip(&name, &key),
            }
        }
        values::read(&mut self.server, supported, &mut left_out.field_expiry, take)?;
        Ok(next)
    }
}

impl LeftOut {
    fn skip(&mut self, name: &str, key: &Key) {
        let has_room = self.skipped.len() < OTHER_TYPES_MAX || self.skipped.contains_key(name);
        let name = if has_room { harmless(name) } else { "(other)".to_owned() };
        self.skipped.entry(name).or_default().add(key);
    }

    fn report(self, take: Take<'_>) -> anyhow::Result<()> {
        let mut warn = |count, message| take(Entry::Skipped { count, message });
        for (name, keys) in self.skipped {
            let count = keys.count;
            warn(
                count,
                format!("skipped {} of the unsupported type {name}: {keys}", counted(count, "key")),
            )?;
        }
        let FieldExpiry { hashes, is_forbidden, .. } = self.field_expiry;
        if hashes.count > 0 {
            let count = hashes.count;
            warn(0, format!("fields of {count} hashes lose their own expiry: {hashes}"))?;
        }
        if is_forbidden {
            warn(
                0,
                "the user may not run HPTTL, so fields of hashes may lose their expiry".into(),
            )?;
        }
        Ok(())
    }
}

impl Named {
    fn add(&mut self, key: &Key) {
        self.count += 1;
        if self.first_keys.len() < NAMED_KEYS_MAX {
            self.first_keys.push(shown(key.as_bytes()));
        }
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rest = if self.count > self.first_keys.len() as u64 { ", …" } else { "" };
        write!(f, "`{}`{rest}", self.first_keys.join("`, `"))
    }
}

fn count_keys(server: &mut Server) -> anyhow::Result<u64> {
    let [keys] = server.ask_each([cmd("DBSIZE")])?;
    parse(keys).context("cannot count the keys")
}

/// Whether a node of Redis Cluster says that another node serves the key.
fn is_elsewhere(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if error.code() == "MOVED")
}

fn type_name(reply: Value) -> anyhow::Result<String> {
    ensure!(
        !is_elsewhere(&reply),
        "another node serves these keys; import the primary of each shard"
    );
    parse(reply).context("cannot read the type of a key")
}

fn kind_of(type_name: &str) -> Option<Kind> {
    match type_name {
        "string" => Some(Kind::String),
        "set" => Some(Kind::Set),
        "hash" => Some(Kind::Hash),
        "zset" => Some(Kind::SortedSet),
        _ => None,
    }
}

fn on_key(command: &str, key: &Key) -> redis::Cmd {
    cmd(command).arg(&key.as_bytes()[..]).clone()
}

fn shown(key: &[u8]) -> String {
    let start = &key[..key.len().min(SHOWN_BYTES_MAX)];
    harmless(start) + if start.len() < key.len() { "…" } else { "" }
}
