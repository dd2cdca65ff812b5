//! Reads the values of many keys in few round trips and in bounded memory.
//!
//! The sizes come first. They exclude keys that no cluster accepts, and divide the others into groups
//! whose first pages share a round trip. Only a large collection needs further ones.

use std::time::Duration;

use anyhow::Context as _;
use dynamo_bulk::clock;
use dynamo_bulk::typed_value::{Deadline, TypedValue};
use dynamo_client::{Bytes, Contents, Key, Kind, Score};
use dynamo_types::limits::VALUE_BYTES_CEILING;
use redis::{Cmd, Value, cmd};

use super::connection::parse;
use super::field_expiry::FieldExpiry;
use super::server::Server;
use super::{Take, on_key, shown};
use crate::import_file::{Entry, TypedObject};

/// Bytes to ask for in one round trip, unless one string or member is larger.
const ROUND_BYTES_MAX: usize = 4 << 20;
/// Members in a page of a collection. The server finds them in about a millisecond.
const PAGE_MEMBERS_MAX: usize = 1000;
/// The assumed size of a member if the server does not estimate it.
const MEMBER_BYTES_GUESS: usize = 1024;
/// A stored member takes at least this much besides its bytes, so no value has more than about two
/// million.
const MEMBER_OVERHEAD_BYTES: usize = 8;

/// A key, and how to read it.
struct Plan {
    key: Key,
    kind: Kind,
    page_members: usize,
    page_bytes: usize,
}

/// Passes the value of each key to `take`. Keys that have vanished meanwhile are left out.
pub(super) fn read(
    server: &mut Server,
    keys: Vec<(Key, Kind)>,
    field_expiry: &mut FieldExpiry,
    take: Take<'_>,
) -> anyhow::Result<()> {
    let lengths = server.ask(keys.iter().map(|(key, kind)| on_key(names(*kind).0, key)))?;
    let collections = keys.iter().filter(|(_, kind)| *kind != Kind::String);
    let usage =
        |(key, _): &(Key, Kind)| cmd("MEMORY").arg("USAGE").arg(&key.as_bytes()[..]).clone();
    let mut estimates = server.ask(collections.map(usage))?.into_iter();

    let (mut group, mut group_bytes) = (Vec::new(), 0);
    for ((key, kind), length) in keys.into_iter().zip(lengths) {
        // Hosted servers may forbid `MEMORY`.
        let estimate = (kind != Kind::String).then(|| parse(estimates.next()?).ok()).flatten();
        if has_changed_type(&length) {
            take(changed(&key))?;
            continue;
        }
        let length = parse(length).with_context(|| cannot_read(&key))?;
        let Some(plan) = Plan::new(&key, kind, length, estimate) else {
            take(too_large(&key))?;
            continue;
        };
        if group_bytes + plan.page_bytes > ROUND_BYTES_MAX {
            read_group(server, std::mem::take(&mut group), field_expiry, take)?;
            group_bytes = 0;
        }
        group_bytes += plan.page_bytes;
        group.push(plan);
    }
    read_group(server, group, field_expiry, take)
}

fn read_group(
    server: &mut Server,
    group: Vec<Plan>,
    field_expiry: &mut FieldExpiry,
    take: Take<'_>,
) -> anyhow::Result<()> {
    let mut replies = server.ask(group.iter().flat_map(|plan| plan.commands(0)))?.into_iter();
    let received_at = clock::now();
    for plan in group {
        let first = [(); 2].map(|()| replies.next().expect("each command has one reply"));
        let entry = plan.finish(server, first, received_at);
        let Some(entry) = entry.with_context(|| cannot_read(&plan.key))? else { continue };
        if let Entry::Typed(object) = &entry
            && let Contents::Hash(fields) = object.value.contents()
        {
            field_expiry.check(server, &plan.key, fields.iter().map(|(name, _)| name))?;
        }
        take(entry)?;
    }
    Ok(())
}

impl Plan {
    /// `length` counts bytes of a string, or members. Returns `None` if the value is too large.
    fn new(key: &Key, kind: Kind, length: usize, estimate: Option<usize>) -> Option<Self> {
        let key = key.clone();
        if kind == Kind::String {
            let plan = Self { key, kind, page_members: 1, page_bytes: length };
            return (length <= VALUE_BYTES_CEILING).then_some(plan);
        }
        let member_bytes = estimate.map_or(MEMBER_BYTES_GUESS, |all| all / length.max(1)).max(1);
        let page_members = (ROUND_BYTES_MAX / member_bytes).clamp(1, PAGE_MEMBERS_MAX);
        let page_bytes = member_bytes * page_members.min(length);
        let plan = Self { key, kind, page_members, page_bytes };
        (length <= VALUE_BYTES_CEILING / MEMBER_OVERHEAD_BYTES).then_some(plan)
    }

    /// Asks for a page, and then for the time to live, which also tells whether the key still exists.
    fn commands(&self, cursor: u64) -> [Cmd; 2] {
        let mut page = on_key(names(self.kind).1, &self.key);
        if self.kind != Kind::String {
            page.arg(cursor).arg("COUNT").arg(self.page_members);
        }
        [page, on_key("PTTL", &self.key)]
    }

    /// Reads the remaining pages after the replies to the first.
    fn finish(
        &self,
        server: &mut Server,
        [mut page, mut time_to_live]: [Value; 2],
        mut received_at: std::time::Instant,
    ) -> anyhow::Result<Option<Entry>> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        loop {
            if has_changed_type(&page) {
                return Ok(Some(changed(&self.key)));
            }
            let (cursor, more): (u64, Vec<Vec<u8>>) = match self.kind {
                Kind::String => (0, parse::<Option<Vec<u8>>>(page)?.into_iter().collect()),
                Kind::Set | Kind::Hash | Kind::SortedSet => parse(page)?,
            };
            bytes += self.stored_bytes(&more);
            if bytes > VALUE_BYTES_CEILING {
                return Ok(Some(too_large(&self.key)));
            }
            items.extend(more.into_iter().map(Bytes::from));
            if cursor == 0 {
                break;
            }
            [page, time_to_live] = server.ask_each(self.commands(cursor))?;
            received_at = clock::now();
        }
        let deadline = match parse::<i64>(time_to_live)? {
            -1 => Deadline::Never,
            ..0 => return Ok(None),
            left => {
                let end = received_at.checked_add(Duration::from_millis(left.unsigned_abs()));
                end.map_or(Deadline::Never, Deadline::Measured)
            }
        };
        let Some(contents) = contents(self.kind, items)? else { return Ok(None) };
        let value = TypedValue::new(contents, deadline);
        Ok(Some(Entry::Typed(TypedObject { line: None, key: self.key.clone(), value })))
    }

    /// The least that the items of a page take in a cluster.
    fn stored_bytes(&self, items: &[Vec<u8>]) -> usize {
        let member = |bytes: usize| MEMBER_OVERHEAD_BYTES + bytes;
        match self.kind {
            Kind::String => items.iter().map(Vec::len).sum(),
            Kind::Set => items.iter().map(|item| member(item.len())).sum(),
            Kind::Hash => items.chunks(2).map(|pair| member(pair.iter().map(Vec::len).sum())).sum(),
            Kind::SortedSet => items.iter().step_by(2).map(|item| member(item.len())).sum(),
        }
    }
}

/// The commands that ask for the length of a value of this kind, and for a page of it.
fn names(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::String => ("STRLEN", "GET"),
        Kind::Set => ("SCARD", "SSCAN"),
        Kind::Hash => ("HLEN", "HSCAN"),
        Kind::SortedSet => ("ZCARD", "ZSCAN"),
    }
}

/// Gathers the items of all pages. Returns `None` if there are none.
fn contents(kind: Kind, items: Vec<Bytes>) -> anyhow::Result<Option<Contents>> {
    let Some(first) = items.first() else { return Ok(None) };
    let pairs = items.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone()));
    let scored = |(member, score): (Bytes, Bytes)| {
        Some((member, Score::new(str::from_utf8(&score).ok()?.parse().ok()?)?))
    };
    Ok(Some(match kind {
        Kind::String => Contents::String(first.clone()),
        Kind::Hash => Contents::Hash(pairs.collect()),
        Kind::SortedSet => {
            let members = pairs.map(scored).collect::<Option<_>>();
            Contents::SortedSet(members.context("a score is not a number")?)
        }
        Kind::Set => Contents::Set(items),
    }))
}

fn has_changed_type(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if error.code() == "WRONGTYPE")
}

fn changed(key: &Key) -> Entry {
    Entry::Bad(format!("`{}`: its type has changed meanwhile; try again", shown(key.as_bytes())))
}

fn too_large(key: &Key) -> Entry {
    let (key, max) = (shown(key.as_bytes()), VALUE_BYTES_CEILING >> 20);
    Entry::Bad(format!("`{key}`: no node accepts a value of more than {max} MiB; split the value"))
}

fn cannot_read(key: &Key) -> String {
    format!("cannot read `{}`", shown(key.as_bytes()))
}
