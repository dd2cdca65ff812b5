//! The keys of the drill `dense`. It remembers the last write of each key, and checks every get.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_chaos::http::{Change, Query};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::ObjectName;
use tokio::time::Instant;

use super::SURVIVORS;
use crate::drill::{Drill, REQUESTS_MAX, blind, object};
use crate::tally::Latencies;

/// One key in this many is deleted.
const DELETED_ONE_IN: usize = 10;
/// How many keys a sample has. Explaining them takes a fraction of a second.
const SAMPLE_MAX: usize = 100;
/// How long a request is retried. A slow machine may refuse requests, which is not a wrong result.
const RETRY_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Default)]
struct KeyState {
    /// How often the key was written.
    writes: u32,
    is_deleted: bool,
    /// Visits never share a key, so each get has exactly one right answer.
    is_in_use: bool,
}

/// The requests of one phase.
#[derive(Default)]
pub(super) struct Requests {
    /// They include retries.
    pub(super) latencies: Latencies,
    pub(super) retries: u64,
}

pub(super) struct Data {
    seed: u64,
    value_bytes: usize,
    keys: RefCell<Vec<KeyState>>,
    random: RefCell<Stream>,
    requests: RefCell<Requests>,
    /// The keys of the last [`SAMPLE_MAX`] writes.
    recent: RefCell<VecDeque<usize>>,
}

fn name(key: usize) -> ObjectName {
    object("dense", key)
}

/// The node that a visit asks. It stays up during all measured phases.
fn node_of(turn: Turn) -> HostIndex {
    SURVIVORS[turn.number as usize % SURVIVORS.len()]
}

/// Makes `count` visits as fast as the nodes answer. Large loads use more clients, so that each disk sync
/// covers many writes.
async fn visit_all(count: usize, visit: impl AsyncFn(Turn) -> Result<()>) -> Result<()> {
    let clients = (count / 200).clamp(REQUESTS_MAX, 256);
    Load::closed(clients).play(|turn| turn.number < count as u64, |turn| visit(turn)).await
}

impl Data {
    pub(super) fn new(seed: u64, keys: usize, value_bytes: usize) -> Self {
        Self {
            seed,
            value_bytes,
            keys: vec![KeyState::default(); keys].into(),
            random: Stream::new(seed, "keys").into(),
            requests: RefCell::default(),
            recent: RefCell::default(),
        }
    }

    fn count(&self) -> usize {
        self.keys.borrow().len()
    }

    pub(super) fn live_keys(&self) -> usize {
        self.keys.borrow().iter().filter(|key| !key.is_deleted).count()
    }

    pub(super) fn recently_written(&self) -> Vec<ObjectName> {
        self.recent.borrow().iter().copied().map(name).collect()
    }

    /// The requests since the last call.
    pub(super) fn take_requests(&self) -> Requests {
        self.requests.take()
    }

    pub(super) async fn create_all(&self, drill: &Drill<'_>) -> Result<()> {
        let create = async |turn: Turn| {
            self.write(drill, node_of(turn), turn.number as usize, &[], false).await
        };
        visit_all(self.count(), create).await
    }

    /// Deletes a tenth of the keys, and returns a sample of them.
    pub(super) async fn delete_share(&self, drill: &Drill<'_>) -> Result<Vec<ObjectName>> {
        let count = self.count() / DELETED_ONE_IN;
        let delete = async |turn: Turn| {
            self.replace(drill, turn, turn.number as usize * DELETED_ONE_IN, true).await
        };
        visit_all(count, delete).await?;
        let sample = (0..count).step_by(count.div_ceil(SAMPLE_MAX));
        Ok(sample.map(|number| name(number * DELETED_ONE_IN)).collect())
    }

    /// Overwrites `count` random keys, and returns them.
    pub(super) async fn overwrite_some(
        &self,
        drill: &Drill<'_>,
        count: usize,
    ) -> Result<Vec<ObjectName>> {
        let written = RefCell::new(Vec::new());
        let overwrite = async |turn| {
            let object = self.overwrite_any(drill, turn).await?;
            written.borrow_mut().push(object);
            Ok(())
        };
        visit_all(count, overwrite).await?;
        Ok(written.into_inner())
    }

    /// Overwrites a random key, and returns it. Writing keys in order would replace consecutive dots,
    /// and so hide the fragmentation of clocks.
    pub(super) async fn overwrite_any(&self, drill: &Drill<'_>, turn: Turn) -> Result<ObjectName> {
        let key = self.reserve_live_key();
        self.replace(drill, turn, key, false).await?;
        self.keys.borrow_mut()[key].is_in_use = false;
        Ok(name(key))
    }

    /// Checks a random key. No writes may be in progress.
    pub(super) async fn read_any(&self, drill: &Drill<'_>, turn: Turn) -> Result<()> {
        let key = self.random.borrow_mut().index(self.count());
        self.read(drill, node_of(turn), key, Query::default(), turn.due.into()).await.map(drop)
    }

    /// Checks every key, deleted ones included, with a quorum of one.
    pub(super) async fn check_all_at(&self, drill: &Drill<'_>, node: HostIndex) -> Result<()> {
        let query = Query { r: Some(1), strict: true, ..Query::default() };
        let check = async |turn: Turn| {
            self.read(drill, node, turn.number as usize, query, turn.due.into()).await.map(drop)
        };
        visit_all(self.count(), check).await
    }

    /// The loop ends because there are far more live keys than concurrent visits.
    fn reserve_live_key(&self) -> usize {
        let mut keys = self.keys.borrow_mut();
        loop {
            let key = self.random.borrow_mut().index(keys.len());
            if !keys[key].is_deleted && !std::mem::replace(&mut keys[key].is_in_use, true) {
                return key;
            }
        }
    }

    /// The value of a key in this state. It does not compress, so the disks hold the full size.
    fn value(&self, key: usize, state: KeyState) -> Option<Bytes> {
        (!state.is_deleted).then(|| {
            let mut value = vec![0; self.value_bytes];
            let mut hasher = blake3::Hasher::new();
            hasher.update(self.write_id(key, state).as_bytes()).finalize_xof().fill(&mut value);
            value.into()
        })
    }

    fn write_id(&self, key: usize, state: KeyState) -> String {
        format!("{}-{key}-{}", self.seed, state.writes)
    }

    async fn replace(
        &self,
        drill: &Drill<'_>,
        turn: Turn,
        key: usize,
        deletes: bool,
    ) -> Result<()> {
        let node = node_of(turn);
        let context = self.read(drill, node, key, Query::default(), turn.due.into()).await?;
        self.write(drill, node, key, &[context], deletes).await
    }

    /// Fails unless the key holds its last write. Returns its context.
    async fn read(
        &self,
        drill: &Drill<'_>,
        node: HostIndex,
        key: usize,
        query: Query,
        due: Instant,
    ) -> Result<String> {
        let object = name(key);
        let get = async |_| drill.get(node, &object, query).await;
        let (mut values, context) = self.request(drill, due, get).await?;
        // A retried put may have left the same value twice.
        values.dedup();
        let state = self.keys.borrow()[key];
        ensure!(
            values == self.value(key, state).as_slice(),
            "{object} does not hold its last write, which was {} number {}: a get returns {} values",
            if state.is_deleted { "the delete" } else { "the put" },
            state.writes,
            values.len()
        );
        Ok(context)
    }

    async fn write(
        &self,
        drill: &Drill<'_>,
        node: HostIndex,
        key: usize,
        contexts: &[String],
        is_deleted: bool,
    ) -> Result<()> {
        let before = self.keys.borrow()[key];
        let state = KeyState { writes: before.writes + 1, is_deleted, ..before };
        let (object, id) = (name(key), self.write_id(key, state));
        let idempotency_key = Some(id.as_str());
        let change = Change { contexts, idempotency_key, ..blind(&object, self.value(key, state)) };
        let write = async |attempt| {
            drill.write(node, Change { attempt: Some(attempt), ..change.clone() }).await
        };
        self.request(drill, clock::now(), write).await?;
        self.keys.borrow_mut()[key] = state;
        let mut recent = self.recent.borrow_mut();
        recent.truncate(SAMPLE_MAX - 1);
        recent.push_front(key);
        Ok(())
    }

    /// Retries a request until it succeeds, and records its latency. `send` gets the attempt's number.
    async fn request<T>(
        &self,
        drill: &Drill<'_>,
        due: Instant,
        send: impl AsyncFn(u32) -> Result<T>,
    ) -> Result<T> {
        let attempts = Cell::new(0);
        let attempt = async || {
            attempts.set(attempts.get() + 1);
            send(attempts.get()).await
        };
        let deadline = clock::now() + RETRY_WITHIN;
        let answer = drill.cluster.retry(deadline, Duration::from_millis(100), attempt).await?;
        let mut requests = self.requests.borrow_mut();
        requests.latencies.record(clock::now() - due);
        requests.retries += u64::from(attempts.get() - 1);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_write_of_each_key_has_its_own_value() {
        let data = Data::new(1, 100, 16);
        let value = |key, writes| data.value(key, KeyState { writes, ..KeyState::default() });
        let values = [value(1, 1), value(1, 11), value(11, 1), value(1, 1)].map(Option::unwrap);
        assert_eq!((values[0].len(), BTreeSet::from(values).len()), (16, 3));
        assert_eq!(data.value(1, KeyState { is_deleted: true, ..KeyState::default() }), None);
    }

    #[test]
    fn a_visit_gets_neither_a_deleted_key_nor_that_of_another_visit() {
        let data = Data::new(1, 4, 16);
        data.keys.borrow_mut()[2].is_deleted = true;
        assert_eq!(BTreeSet::from([(); 3].map(|()| data.reserve_live_key())), [0, 1, 3].into());
    }
}
