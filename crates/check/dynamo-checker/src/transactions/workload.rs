//! A client that transfers money between the accounts of one group. An absent account holds 0, so the total is
//! always 0. It also writes, deletes and checks a few notes in the same group.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_messages::{
    Commit, CommitOperation, Mutation, Options, Precondition, Reply, Request, RequestExtras,
    Snapshot,
};
use dynamo_types::limits::TRANSACTION_KEYS_MAX;
use dynamo_types::{Bucket, Expiry, Key, ObjectName, RequestId};
use dynamo_versioning::{Content, Dot};

use super::operations_of;
use crate::random::Stream;

/// The cost of the check triples with each key that gets writes without a version as their condition.
const NOTES: usize = 3;

/// Draws requests, and remembers what their replies have shown.
#[derive(Debug)]
pub struct Teller {
    /// The accounts, and then the notes.
    names: Vec<ObjectName>,
    value_bytes: usize,
    random: Stream,
    /// The version and the balance of each key that was present. They may be outdated.
    known: BTreeMap<ObjectName, (Dot, i64)>,
    must_read: bool,
}

impl Teller {
    /// A client for 2 to 32 accounts in this group of a `:+` bucket. It pads their values to `value_bytes`.
    ///
    /// # Panics
    /// If the group's name is too long for a key.
    #[must_use]
    pub fn new(
        bucket: &Bucket,
        group: &str,
        accounts: usize,
        value_bytes: usize,
        random: Stream,
    ) -> Self {
        let accounts = (0..accounts).map(|number| format!("{group}/account-{number}"));
        let keys = accounts.chain((0..NOTES).map(|number| format!("{group}/note-{number}")));
        let name =
            |key| ObjectName { bucket: bucket.clone(), key: Key::new(key).expect("a short key") };
        let names = keys.map(name).collect();
        Self { names, value_bytes, random, known: BTreeMap::new(), must_read: true }
    }

    /// All keys that the client uses.
    #[must_use]
    pub fn names(&self) -> &[ObjectName] {
        &self.names
    }

    /// A snapshot of all accounts, and of as many notes as fit.
    #[must_use]
    pub fn snapshot(&self) -> Request {
        let names = self.names.iter().take(TRANSACTION_KEYS_MAX).cloned();
        Request::Snapshot(Snapshot::new(names.collect()))
    }

    /// The next request. No other request of the run may have this id.
    pub fn draw(&mut self, id: RequestId) -> Request {
        let (accounts, keys) = (self.names.len() - NOTES, self.names.len());
        let choice = if core::mem::take(&mut self.must_read) { 0 } else { self.random.below(20) };
        let (any, note) = (self.random.index(keys), self.random.index(NOTES));
        let operations = match choice {
            0..4 => return self.snapshot(),
            4..6 => {
                return Request::Get { name: self.names[any].clone(), options: Options::default() };
            }
            6..8 => {
                let CommitOperation { name, content, condition, expiry, .. } =
                    self.on_note(accounts + note, id);
                let mut extras = RequestExtras::default();
                (extras.condition, extras.expiry) = (condition, expiry);
                let mutation = Mutation::new(name, content.unwrap_or(Content::Tombstone), id);
                return Request::Mutate(mutation).with(extras);
            }
            8..12 => {
                let notes = [note, (note + 1) % NOTES].map(|it| self.on_note(accounts + it, id));
                notes.into_iter().chain((any < accounts / 2).then(|| self.check(any))).collect()
            }
            _ => self.transfer(id),
        };
        Request::Commit(Commit::new(operations, id))
    }

    /// Moves money among two or three accounts, or among all, if none has changed.
    fn transfer(&mut self, id: RequestId) -> Vec<CommitOperation> {
        let accounts = self.names.len() - NOTES;
        let (count, first) = (*self.random.pick(&[2, 2, 3, accounts]), self.random.index(accounts));
        let chosen = BTreeSet::from_iter((0..count).map(|offset| (first + offset) % accounts));
        let (amount, payees) = (self.random.between(1, 100) as i64, chosen.len() as i64 - 1);
        let put = |account: usize| {
            let balance = self.known.get(&self.names[account]).map_or(0, |(_, balance)| *balance);
            let change = if account == first { -amount * payees } else { amount };
            let mut put = self.check(account);
            put.content = Some(value(balance + change, id, self.value_bytes));
            put
        };
        chosen.into_iter().map(put).collect()
    }

    /// Demands that a key is as the client has last seen it.
    fn check(&self, key: usize) -> CommitOperation {
        let mut check = CommitOperation::new(self.names[key].clone(), None);
        let version = self.known.get(&check.name).map(|(dot, _)| Precondition::Version(*dot));
        check.condition = version.or(Some(Precondition::Absent));
        check
    }

    fn on_note(&mut self, key: usize, id: RequestId) -> CommitOperation {
        let mut operation = self.check(key);
        match self.random.below(10) {
            0..2 => return operation,
            2..4 => operation.content = Some(Content::Tombstone),
            _ => {
                let lifetime = Duration::from_millis(self.random.magnitude(50, 2_000));
                operation.expiry = self.random.chance(250).then_some(Expiry::After(lifetime));
                operation.content = Some(value(0, id, 0));
            }
        }
        let seen = operation.condition;
        operation.condition = *self.random.pick(&[seen, seen, None, Some(Precondition::Present)]);
        operation
    }

    /// Remembers what a reply shows.
    ///
    /// # Errors
    /// A value has no balance, or the total of a snapshot is not 0.
    pub fn learn(&mut self, request: &Request, reply: &Reply) -> Result<(), String> {
        let (operations, (reply, extras)) = (operations_of(request).1, reply.clone().into_parts());
        let is_snapshot = matches!(reply, Reply::Snapshot(_));
        let (versions, objects) = match reply {
            Reply::Committed(committed) => (committed.versions, Vec::new()),
            Reply::Stored { .. } => (Vec::from_iter(extras.version), Vec::new()),
            Reply::Snapshot(objects) => (Vec::new(), objects),
            Reply::Object(object) => (Vec::new(), vec![object]),
            _ => {
                self.must_read = self.random.chance(700);
                return Ok(());
            }
        };
        let (mut versions, mut objects, mut total) = (versions.into_iter(), objects.into_iter(), 0);
        for CommitOperation { name, content, .. } in operations {
            let held = match (content, objects.next()) {
                (_, Some(object)) => object.siblings.first().map(|it| (it.dot, it.value.clone())),
                (Some(Content::Value { bytes, .. }), _) => versions.next().zip(Some(bytes)),
                (Some(Content::Tombstone), _) => None,
                (None, None) => continue,
            };
            self.known.remove(&name);
            let Some((dot, bytes)) = held else { continue };
            let first_word = bytes.split(|byte| *byte == b' ').next();
            let balance = first_word.and_then(|word| str::from_utf8(word).ok()?.parse().ok());
            let balance: i64 = balance.ok_or_else(|| format!("{name} has no balance"))?;
            total += balance;
            self.known.insert(name, (dot, balance));
        }
        if is_snapshot && total != 0 {
            return Err(format!("the total of a snapshot is {total}, not 0: {:?}", self.known));
        }
        Ok(())
    }
}

/// The id makes the value unique.
fn value(balance: i64, id: RequestId, length: usize) -> Content {
    let mut bytes = format!("{balance} {:x}", id.0).into_bytes();
    bytes.resize(bytes.len().max(length), b' ');
    Content::Value { bytes: bytes.into(), content_type: "text/plain".into() }
}
