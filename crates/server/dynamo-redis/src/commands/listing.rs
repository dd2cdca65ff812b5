//! Commands that walk through the keys of a database, and the scans of one key's members.

use std::sync::Arc;

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_datatypes::{Command, Kind, Outcome};
use dynamo_messages::{self as messages, ListedKey, Options, Request};
use dynamo_service::audit::{Entry, Occasion};
use dynamo_service::problem::ProblemKind;
use dynamo_types::limits::{
    KEY_BYTES_MAX, LINEARIZABLE_REDIS_DATABASES_FROM, LIST_LIMIT_MAX, REDIS_DATABASES,
};
use dynamo_types::{Bucket, Key, ObjectName, Position};

use super::keys::type_name;
use super::{Planned, Session, sorted_sets};
use crate::arguments::Arguments;
use crate::budget::ReplyWork;
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;
use crate::room::Room;
use crate::shared::Shared;
use crate::{glob, numbers};

/// The smallest page of `SCAN`. Each page asks several nodes, so Redis's ten keys would waste rounds.
const PAGE_KEYS_MIN: u32 = 100;
/// The page of `RANDOMKEY`. It needs one key, but deleted keys may come first.
const RANDOM_PAGE_KEYS: u32 = 16;
/// The longest pattern: as long as a key that it spells out.
const PATTERN_BYTES_MAX: usize = KEY_BYTES_MAX;
/// The memory of a key in a reply, besides its bytes.
const KEY_OVERHEAD: usize = 128;
/// The largest reply of `KEYS`. It is encoded at once, on a thread that other clients share.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// Deletes that one command has in flight.
const DELETES_MAX: usize = 64;
/// Many clients keep a cursor in a signed integer or in a double, which is exact up to this size.
const CURSOR_BITS: u32 = 53;

/// The cursor is the top bits of the position at which the next page begins, so it is valid on every
/// node and after a restart.
pub(super) fn scan(session: &mut Session, mut arguments: Arguments) -> Planned {
    let start = start_of(cursor(&mut arguments)?);
    let Filter { pattern, count, kind } = Filter::read(&mut arguments, true)?;
    let mut pages = Pages::new(session, arguments.bucket, pattern)?;
    pages.after = start.0.checked_sub(1).map(Position);
    pages.limit = count.clamp(PAGE_KEYS_MIN, LIST_LIMIT_MAX);
    let has_kind = move |listed: &ListedKey| {
        let name = listed.kind.map_or("", type_name);
        kind.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(name.as_bytes()))
    };
    Ok(Plan::alone(async move {
        let mut keys = Vec::new();
        // A cursor stands for a range of positions, and only a page that leaves it gains ground.
        let next = loop {
            keys.extend(pages.next().await?.into_iter().flatten().filter(&has_kind));
            let next = pages.after.map(cursor_of);
            if next.is_none_or(|next| start_of(next) > start) {
                break next;
            }
        };
        if let Some(next) = next {
            // The page may end within the range of the next cursor, whose page lists all of it.
            keys.retain(|listed| Position::of(&pages.bucket, &listed.key) < start_of(next));
        }
        let keys = Reply::array(keys.iter().map(|listed| listed.key.as_bytes().clone()));
        Ok(Reply::Array(vec![next.unwrap_or(0).to_string().into(), keys]))
    }))
}

fn cursor_of(position: Position) -> u64 {
    (position.0 >> (u128::BITS - CURSOR_BITS)) as u64
}

/// The first position of a cursor's range. Nodes of release 0.1.2 give out cursors of 64 bits.
fn start_of(cursor: u64) -> Position {
    let bits = if cursor >> CURSOR_BITS == 0 { CURSOR_BITS } else { u64::BITS };
    Position(u128::from(cursor) << (u128::BITS - bits))
}

/// `SSCAN`, `HSCAN` and `ZSCAN`. A key is read as a whole, so the first page is the only one.
pub(super) fn scan_members(mut arguments: Arguments, kind: Kind) -> Planned {
    let (name, _cursor) = (arguments.key()?, cursor(&mut arguments)?);
    let filter = Filter::read(&mut arguments, false);
    let command = match kind {
        Kind::String | Kind::Set => Command::Members { kind },
        Kind::Hash => Command::Fields,
        Kind::SortedSet => sorted_sets::ALL,
    };
    let has_pattern = filter.as_ref().is_ok_and(|filter| filter.pattern != "*");
    let work = if has_pattern { ReplyWork::Computes } else { ReplyWork::Lists };
    let page = |outcome| -> Result<Reply, Error> {
        let entries: Vec<(Bytes, Option<Bytes>)> = match outcome {
            Outcome::Members(members) => members.into_iter().map(|one| (one, None)).collect(),
            Outcome::Fields(fields) => fields.into_iter().map(|(f, v)| (f, Some(v))).collect(),
            Outcome::Scored(members) => {
                let text = |score| Some(numbers::scanned_score_text(score).into());
                members.into_iter().map(|(member, score)| (member, text(score))).collect()
            }
            other => return Err(unexpected(&other)),
        };
        // Redis looks at the options only if the key exists.
        let pattern = if entries.is_empty() { Bytes::new() } else { filter?.pattern };
        let matching = glob::Matcher::new().filter(&pattern, entries, |(name, _)| name)?;
        let flat = matching.into_iter().flat_map(|(name, value)| [Some(name), value]).flatten();
        Ok(Reply::Array(vec!["0".into(), Reply::array(flat)]))
    };
    Ok(Plan::one_with(name, command, |outcome| page(outcome).into()).with_work(&work))
}

pub(super) fn keys(session: &mut Session, mut arguments: Arguments) -> Planned {
    let pattern = arguments.word()?;
    let mut pages = Pages::new(session, arguments.bucket, pattern)?;
    Ok(Plan::alone(async move {
        let (mut keys, mut bytes, mut room) = (Vec::new(), 0, Room::for_replies());
        while let Some(page) = pages.next().await? {
            for ListedKey { key, .. } in page {
                bytes += key.as_bytes().len() + KEY_OVERHEAD;
                // A copy, because the key may share the memory of a whole page.
                keys.push(Bytes::copy_from_slice(key.as_bytes()).into());
            }
            if bytes > KEYS_BYTES_MAX {
                let detail = "too many keys match for one reply; use SCAN";
                return Err(Error::problem(ProblemKind::ValueTooLarge, detail));
            }
            if !room.fit(&pages.shared.door, bytes) {
                return Err(Error::no_room("replies"));
            }
        }
        Ok(Reply::Array(keys))
    }))
}

/// The first key behind a random position of the ring. So a key's chance grows with the gap before it.
pub(super) fn randomkey(session: &mut Session, arguments: Arguments) -> Planned {
    let mut pages = Pages::new(session, arguments.bucket, "*".into())?;
    let start = Position(u128::from(session.seeds.random()) << u64::BITS);
    Ok(Plan::alone(async move {
        for after in [Some(start), None] {
            (pages.after, pages.limit, pages.has_ended) = (after, RANDOM_PAGE_KEYS, false);
            while let Some(page) = pages.next().await? {
                if let Some(listed) = page.first() {
                    return Ok(listed.key.as_bytes().clone().into());
                }
                pages.limit = LIST_LIMIT_MAX.min(2 * pages.limit);
            }
        }
        Ok(Reply::Null)
    }))
}

pub(super) fn dbsize(session: &mut Session, arguments: Arguments) -> Planned {
    let mut pages = Pages::new(session, arguments.bucket, "*".into())?;
    Ok(Plan::alone(async move {
        let mut count = 0;
        while let Some(page) = pages.next().await? {
            count += page.len();
        }
        Ok(Reply::count(count))
    }))
}

/// Needs all always-writable databases. Of the linearizable ones it empties those that the token may
/// use, so a token for `@redis-*` can flush its caches and never frees a lock.
pub(super) fn flushall(session: &mut Session, arguments: Arguments) -> Planned {
    let scope = session.credential(arguments.command)?.buckets();
    let linearizable = (LINEARIZABLE_REDIS_DATABASES_FROM..).map_while(Bucket::of_redis_database);
    let allowed = linearizable.filter(|bucket| scope.contains(bucket.as_str()));
    let buckets = (0..REDIS_DATABASES).map(Bucket::redis).chain(allowed).collect();
    flush(session, arguments, buckets)
}

/// `FLUSHDB` and `FLUSHALL`. `ASYNC` waits too, because later commands must not see old keys.
pub(super) fn flush(
    session: &mut Session,
    mut arguments: Arguments,
    buckets: Vec<Bucket>,
) -> Planned {
    let _has_mode = arguments.take("sync") || arguments.take("async");
    arguments.expect_at_most(0)?;
    let operation = arguments.command;
    for bucket in &buckets {
        session.authorize(operation, Permission::Admin, bucket)?;
    }
    let principal = session.credential(operation)?.principal.clone();
    let (shared, address) = (Arc::clone(&session.shared), session.peer);
    Ok(Plan::alone(async move {
        let details = buckets.iter().map(Bucket::as_str).collect::<Vec<_>>().join(" ");
        let entry = Entry {
            occasion: Occasion::Administration,
            principal: Some(&principal),
            address,
            operation,
            details: Some(&details),
            problem: Some(ProblemKind::OutcomeUnknown),
        };
        let mut line = AuditLine { shared: &shared, entry };
        let flushed = delete_all(&shared, &buckets).await;
        line.entry.problem = flushed.as_ref().err().map(|error| error.kind);
        flushed.map(|()| Reply::OK)
    }))
}

/// Logs its entry when it is dropped, so that a flush that a shutdown interrupts has its line too.
struct AuditLine<'a> {
    shared: &'a Shared,
    entry: Entry<'a>,
}

impl Drop for AuditLine<'_> {
    fn drop(&mut self) {
        self.shared.door.audit(&self.entry);
    }
}

/// Deletes the keys that match a pattern, and replies with their number.
pub(super) fn delete_matching(session: &Session, bucket: Bucket, pattern: Bytes) -> Planned {
    let mut pages = Pages::new(session, bucket, pattern)?;
    let delete = async move {
        let mut count = 0;
        while let Some(page) = pages.next().await? {
            for keys in page.chunks(DELETES_MAX) {
                let delete = |listed: &ListedKey| {
                    let name = ObjectName { bucket: pages.bucket.clone(), key: listed.key.clone() };
                    pages.shared.queues.run(name, Command::Delete)
                };
                let deletes: Vec<_> = keys.iter().map(delete).collect();
                for deleted in deletes {
                    count += usize::from(deleted.await? == Outcome::Flag(true));
                }
            }
        }
        Ok(Reply::count(count))
    };
    Ok(Plan::alone(async { delete.await.map_err(partly_deleted) }))
}

async fn delete_all(shared: &Shared, buckets: &[Bucket]) -> Result<(), Error> {
    let mut options = Options::default();
    for bucket in buckets {
        let mut after: Option<Key> = None;
        loop {
            let request =
                || Request::DeleteKeys { bucket: bucket.clone(), after: after.clone(), options };
            let reply = shared.store.ask(true, request).await;
            // A cluster below the format of linearizable buckets has no keys in them.
            if bucket.is_linearizable()
                && after.is_none()
                && reply.as_ref().is_err_and(|error| error.kind == ProblemKind::Unsupported)
            {
                break;
            }
            // By default every replica must answer, since a degraded write may have a single copy.
            // One stopped node would then fail every flush, so the flush continues with a majority.
            let lacks_replicas = reply.as_ref().is_err_and(|error| {
                matches!(error.kind, ProblemKind::NotEnoughReplicas | ProblemKind::OutcomeUnknown)
            });
            if lacks_replicas && options.r.is_none() && !bucket.is_linearizable() {
                options.r = Some(shared.replication().majority());
                continue;
            }
            match reply.map_err(partly_deleted)? {
                messages::Reply::KeysDeleted { next: None, .. } => break,
                messages::Reply::KeysDeleted { next, .. } => after = next,
                _ => return Err(Error::mismatch()),
            }
        }
    }
    Ok(())
}

fn partly_deleted(error: Error) -> Error {
    error.after("some keys may be deleted")
}

fn cursor(arguments: &mut Arguments) -> Result<u64, Error> {
    numbers::cursor(&arguments.word()?).ok_or(Error::mistake("invalid cursor"))
}

pub(super) fn checked_pattern(pattern: Bytes) -> Result<Bytes, Error> {
    if pattern.len() > PATTERN_BYTES_MAX {
        let detail = format!("a pattern has at most {PATTERN_BYTES_MAX} bytes");
        return Err(Error::problem(ProblemKind::InvalidParameter, detail));
    }
    Ok(pattern)
}

/// The options of a scan.
struct Filter {
    pattern: Bytes,
    count: u32,
    kind: Option<Bytes>,
}

impl Filter {
    fn read(arguments: &mut Arguments, knows_kinds: bool) -> Result<Self, Error> {
        let mut filter = Self { pattern: "*".into(), count: PAGE_KEYS_MIN, kind: None };
        while let Some((option, _)) = arguments.option() {
            match option.as_str() {
                "match" => filter.pattern = checked_pattern(arguments.word()?)?,
                "type" if knows_kinds => filter.kind = Some(arguments.word()?),
                "count" => match arguments.integer()? {
                    ..=0 => return Err(Error::SYNTAX),
                    count => filter.count = u32::try_from(count).unwrap_or(u32::MAX),
                },
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(filter)
    }
}

/// The keys of a database that match a pattern, page by page.
struct Pages {
    shared: Arc<Shared>,
    bucket: Bucket,
    pattern: Bytes,
    /// The keys of a page before the pattern filters them.
    limit: u32,
    /// Where the next page begins; `None` before the first and after the last.
    after: Option<Position>,
    has_ended: bool,
}

impl Pages {
    fn new(session: &Session, bucket: Bucket, pattern: Bytes) -> Result<Self, Error> {
        let (shared, pattern) = (Arc::clone(&session.shared), checked_pattern(pattern)?);
        Ok(Self { shared, bucket, pattern, limit: LIST_LIMIT_MAX, after: None, has_ended: false })
    }

    /// The next page, which may be empty; `None` after the last.
    async fn next(&mut self) -> Result<Option<Vec<ListedKey>>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        let request = || Request::ListFrom {
            bucket: self.bucket.clone(),
            after: self.after,
            // The replicas skip the keys without this prefix, so those never cross the network.
            prefix: self.pattern.slice(..glob::prefix(&self.pattern).len()),
            limit: self.limit,
            options: Options::default(),
        };
        let messages::Reply::Listed { keys, next } = self.shared.store.ask(false, request).await?
        else {
            return Err(Error::mismatch());
        };
        (self.after, self.has_ended) = (next, next.is_none());
        glob::Matcher::new().filter(&self.pattern, keys, |listed| listed.key.as_bytes()).map(Some)
    }
}
