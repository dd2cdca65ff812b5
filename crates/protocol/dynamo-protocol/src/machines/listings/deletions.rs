//! Empties a bucket, a page at a time: lists keys, and deletes the versions that the listing found.
//!
//! Each delete is an ordinary one: a concurrent put survives it, unless the last write wins or the
//! bucket is linearizable. A mark on the bucket would be faster, but a coordinator that had not heard of it would acknowledge puts
//! that nobody can see.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::Command;
use dynamo_messages::{
    EXTRAS_FROM, Failure, Mutation, OperationId, Options, Reply, Request, ScannedKey, Update,
};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{
    Bucket, BucketKind, Degraded, Instant, Key, ObjectName, Position, QuorumScope, Reconciliation,
};
use dynamo_versioning::{ClientContext, Content, Record};

use super::lists::{ListPurpose, ListQuorum, Listing};
use super::{Listings, Operation};
use crate::event::ClientId;

/// Deletes of one request that are under way: enough to share syncs and hide round trips, and a
/// small part of the requests that a node admits.
const DELETES_MAX: usize = 128;
/// The bytes of large values that one request deletes concurrently. Each replica loads the value,
/// and a typed one is also sent and decoded, so [`DELETES_MAX`] large values would time out together.
const DELETING_BYTES_MAX: u64 = 16 << 20;
/// The listing ends its page once it has found this many bytes of large values. Otherwise it would
/// spend the request's time on keys that the next request has to list again.
const PAGE_BYTES_MAX: u64 = 32 << 20;

/// A page that is being deleted.
#[derive(Debug)]
pub(super) struct Deletion {
    client: ClientId,
    bucket: Bucket,
    options: Options,
    /// Copies needed (w).
    needed: u8,
    /// At most one page.
    waiting: VecDeque<ScannedKey>,
    /// The row sizes of the large values that the listing has found. Bounded like the listing's keys.
    sizes: BTreeMap<Position, u32>,
    under_way: usize,
    /// The bytes of the large values that are being deleted. A reply does not identify its key, so
    /// this is reset only when all deletes in progress have ended.
    begun_bytes: u64,
    deleted: u32,
    /// Where the next page begins, once `waiting` is deleted.
    next: Option<Key>,
    /// The last key whose delete has begun.
    last_begun: Option<Key>,
    failure: Option<Failure>,
    /// No delete begins after this time, so that all end before the deadline.
    stop_at: Instant,
    pub(super) deadline: Instant,
}

impl Deletion {
    /// Takes the next key, if there is room for its delete. A value of any size may be deleted alone.
    fn begin_next(&mut self) -> Option<ScannedKey> {
        let key = &self.waiting.front().filter(|_| self.under_way < DELETES_MAX)?.key;
        let bytes = self.sizes.get(&Position::of(&self.bucket, key)).copied().map_or(0, u64::from);
        if self.under_way == 0 {
            self.begun_bytes = 0;
        } else if self.begun_bytes + bytes > DELETING_BYTES_MAX {
            return None;
        }
        self.begun_bytes += bytes;
        self.under_way += 1;
        self.last_begun = Some(key.clone());
        self.waiting.pop_front()
    }
}

impl Listings<'_> {
    pub(crate) fn delete_keys_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        after: Option<Key>,
        options: Options,
    ) -> Result<(), Failure> {
        let deadline = self.base.deadline(&options)?;
        let quorums = self.buckets.quorums(self.registers, &bucket, &options).checked()?;
        if self.buckets.table().contains(&bucket) {
            // The caller removes the settings last, when a refusal would come too late.
            self.membership.require(EXTRAS_FROM, "deleting a bucket that has settings")?;
        }
        // The listing must meet every acknowledged put, even if the bucket's gets need not.
        // A local or degraded put may have a single copy.
        let policy = self.buckets.policy(&bucket);
        let keeps_w = policy.quorum == QuorumScope::Any && policy.degraded == Degraded::Refuse;
        // The request's w may be higher than that of the puts.
        let of_bucket = self.buckets.quorums(self.registers, &bucket, &Options::default());
        let listed_by = ListQuorum::from_fn(|size| {
            let copies = if keeps_w { quorums.w(size).min(of_bucket.w(size)) } else { 1 };
            let overlapping = if options.r.is_some() { 1 } else { size.get() + 1 - copies };
            quorums.r(size).max(overlapping)
        });
        let shown = self.registers.shown_replication();
        let now = self.base.now.monotonic;
        let halfway = now + deadline.saturating_since(now) / 2;
        let id = self.base.new_operation();
        let listing = Listing {
            purpose: ListPurpose::Delete(id),
            bucket: bucket.clone(),
            after: after.map(|key| Position::of(&bucket, &key)),
            prefix: Bytes::new(),
            limit: LIST_LIMIT_MAX,
            // A value that lost against a delete would show again without the bucket's settings.
            reconciliation: Reconciliation::Siblings,
            needed: listed_by,
            deadline: halfway,
        };
        let deletion = Deletion {
            client,
            // The delete of a typed value reads it again, and must find what the listing has found.
            // Naming r also rules out local and degraded deletes: the bucket is about to lose its policy,
            // and a get with the default r could miss them.
            options: Options { r: Some(listed_by.of(shown)), ..options },
            bucket,
            needed: quorums.w(shown),
            waiting: VecDeque::new(),
            sizes: BTreeMap::new(),
            under_way: 0,
            begun_bytes: 0,
            deleted: 0,
            next: None,
            last_begun: None,
            failure: None,
            stop_at: halfway,
            deadline,
        };
        self.keep(id, Operation::Deletion(Box::new(deletion)));
        self.begin_list(listing);
        Ok(())
    }

    /// Records the sizes that a replica has reported. Returns whether the page has enough large values.
    pub(super) fn note_sizes_to_delete(
        &mut self,
        id: OperationId,
        sizes: &[(Position, u32)],
    ) -> bool {
        let Some(mut deletion) = self.take_deletion(id) else { return false };
        for &(position, bytes) in sizes {
            let known = deletion.sizes.entry(position).or_default();
            *known = bytes.max(*known);
        }
        let total: u64 = deletion.sizes.values().copied().map(u64::from).sum();
        self.keep(id, Operation::Deletion(deletion));
        total >= PAGE_BYTES_MAX
    }

    pub(super) fn keys_to_delete_listed(
        &mut self,
        id: OperationId,
        page: Result<(Vec<ScannedKey>, Option<Key>), Failure>,
    ) {
        let Some(mut deletion) = self.take_deletion(id) else { return };
        match page {
            Ok((keys, next)) => (deletion.waiting, deletion.next) = (keys.into(), next),
            Err(failure) => deletion.failure = Some(failure),
        }
        // The first deletes begin however long the listing took, so that every request gains ground.
        self.drive_deletion(id, deletion);
    }

    pub(crate) fn delete_answered(&mut self, id: OperationId, reply: Reply) {
        let Some(mut deletion) = self.take_deletion(id) else { return };
        deletion.under_way -= 1;
        match reply {
            Reply::Failed(failure @ Failure::OutcomeUnknown { .. }) => {
                deletion.failure = Some(failure);
            }
            Reply::Failed(failure) => _ = deletion.failure.get_or_insert(failure),
            _ => deletion.deleted += 1,
        }
        if self.base.now.monotonic >= deletion.stop_at && !deletion.waiting.is_empty() {
            deletion.waiting.clear();
            deletion.next = deletion.last_begun.take();
        }
        self.drive_deletion(id, deletion);
    }

    fn drive_deletion(&mut self, id: OperationId, mut deletion: Box<Deletion>) {
        if deletion.failure.is_some() {
            deletion.waiting.clear();
        }
        if deletion.under_way == 0 && deletion.waiting.is_empty() {
            self.end(id);
            return self.finish_deletion(*deletion);
        }
        let timeout_ms = Some(self.base.remaining_ms(deletion.deadline));
        let options = Options { timeout_ms, ..deletion.options };
        while let Some(ScannedKey { key, record }) = deletion.begin_next() {
            let name = ObjectName { bucket: deletion.bucket.clone(), key };
            let delete = self.delete_of(name, &record, options);
            self.state.deletes.push_back((id, delete));
        }
        self.keep(id, Operation::Deletion(deletion));
    }

    fn delete_of(&mut self, name: ObjectName, listed: &Record, options: Options) -> Request {
        let id = self.base.new_request_id();
        let delete = |name| Mutation::new(name, Content::Tombstone, id);
        let update = |name| Request::Update(Update::new(name, Vec::from([Command::Delete]), id));
        let without_quorum = Options { timeout_ms: options.timeout_ms, ..Options::default() };
        let (mut request, options) = match name.bucket.kind() {
            BucketKind::Plain => {
                let seen = self.base.seal(&ClientContext::of_view(listed, None), &name);
                (Request::Mutate(Mutation { contexts: Vec::from([seen]), ..delete(name) }), options)
            }
            BucketKind::Typed => (update(name), options),
            BucketKind::Linearizable | BucketKind::Ledgers => {
                (Request::Mutate(delete(name)), without_quorum)
            }
            BucketKind::LinearizableTyped => (update(name), without_quorum),
        };
        *request.options_mut().expect("a write has options") = options;
        request
    }

    /// Answers the client. At the deadline, some deletes may still be under way.
    pub(super) fn finish_deletion(&mut self, deletion: Deletion) {
        let Deletion { client, deleted, needed, next, under_way, .. } = deletion;
        let reply = match deletion.failure {
            None if under_way == 0 => Reply::KeysDeleted { deleted, next },
            // The other failures promise that nothing was applied.
            Some(failure) if under_way == 0 && deleted == 0 => Reply::Failed(failure),
            None | Some(_) => Reply::Failed(Failure::OutcomeUnknown { reached: 0, needed }),
        };
        self.base.reply(client, reply);
    }
}
