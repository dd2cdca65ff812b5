//! Starts large puts in turn.
//!
//! A put in progress is copied for the disk and for each replica. If a burst of large puts started
//! at once, the copies would overflow the queues of the lanes and of the disk, and most puts would
//! end with an unknown outcome. A put that waits here has one copy, and can still be refused.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_messages::Mutation;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_versioning::Content;

use crate::quota::SMALL_BYTES_MAX;

/// Bytes of the values in progress, unless one value is longer: under half of a lane's queue, and a
/// quarter of the disk's.
const STARTED_BYTES_MAX: usize = 16 << 20;

/// How long a put counts as in progress, for each MiB or part of one. A slower put probably waits
/// for a silent replica, and holds up the large puts of other keys only for that long.
const COUNTED_SECONDS_PER_MIB: u64 = 1;

/// The large puts of this node's clients.
#[derive(Debug)]
pub(crate) struct LargePuts {
    default_timeout: Duration,
    /// Oldest first. The memory for uploads and for native requests bounds this queue.
    waiting: VecDeque<Waiting>,
    started: Vec<Started>,
}

/// How the wait of a put ends.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The put begins, with what is left of its timeout.
    Start(ClientId, Mutation),
    /// The put has waited for half of its timeout.
    Refuse(ClientId),
}

#[derive(Debug)]
struct Waiting {
    client: ClientId,
    put: Mutation,
    refuse_at: Instant,
    deadline: Instant,
}

#[derive(Debug)]
struct Started {
    client: ClientId,
    bytes: usize,
    until: Instant,
}

impl LargePuts {
    pub(crate) fn new(default_timeout: Duration) -> Self {
        Self { default_timeout, waiting: VecDeque::new(), started: Vec::new() }
    }

    /// Whether a put has to wait. The state machine refuses an invalid timeout at once.
    pub(crate) fn applies_to(put: &Mutation) -> bool {
        value_bytes(put) > SMALL_BYTES_MAX
            && put.options.timeout_ms.is_none_or(|ms| (1..=TIMEOUT_MS_MAX).contains(&ms))
    }

    pub(crate) fn push(&mut self, now: Instant, client: ClientId, put: Mutation) {
        let timeout = put.options.timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        let timeout = timeout.unwrap_or(self.default_timeout);
        let (refuse_at, deadline) = (now + timeout / 2, now + timeout);
        self.waiting.push_back(Waiting { client, put, refuse_at, deadline });
    }

    /// The next put whose wait ends.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        is_unanswered: impl Fn(ClientId) -> bool,
    ) -> Option<Verdict> {
        if let Some(late) = self.waiting.iter().position(|put| now >= put.refuse_at) {
            return self.waiting.remove(late).map(|put| Verdict::Refuse(put.client));
        }
        let bytes = value_bytes(&self.waiting.front()?.put);
        self.started.retain(|put| now < put.until && is_unanswered(put.client));
        let started: usize = self.started.iter().map(|put| put.bytes).sum();
        if started > 0 && started + bytes > STARTED_BYTES_MAX {
            return None;
        }
        let Waiting { client, mut put, deadline, .. } = self.waiting.pop_front()?;
        let seconds = COUNTED_SECONDS_PER_MIB * bytes.div_ceil(1 << 20) as u64;
        self.started.push(Started { client, bytes, until: now + Duration::from_secs(seconds) });
        let left_ms = u32::try_from(deadline.saturating_since(now).as_millis()).unwrap_or(u32::MAX);
        put.options.timeout_ms = Some(left_ms.clamp(1, TIMEOUT_MS_MAX));
        Some(Verdict::Start(client, put))
    }

    /// When [`poll`](Self::poll) is due even if no put is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let refusal = self.waiting.iter().map(|put| put.refuse_at).min()?;
        Some(self.started.iter().map(|put| put.until).fold(refusal, Instant::min))
    }
}

pub(crate) fn value_bytes(put: &Mutation) -> usize {
    match &put.content {
        Content::Value { bytes, .. } => bytes.len(),
        Content::Tombstone => 0,
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::Options;
    use dynamo_types::{Bucket, Key, ObjectName, RequestId};

    use super::*;

    fn put(bytes: usize, timeout_ms: Option<u32>) -> Mutation {
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
        let content = Content::Value { bytes: vec![0; bytes].into(), content_type: "".into() };
        let options = Options { timeout_ms, ..Options::default() };
        Mutation { options, ..Mutation::new(name, content, RequestId(1)) }
    }

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    /// The clients whose wait ends, each with the timeout that its put starts with.
    fn verdicts(puts: &mut LargePuts, ms: u64, answered: &[u64]) -> Vec<(u64, Option<u32>)> {
        std::iter::from_fn(|| puts.poll(at(ms), |client| !answered.contains(&client.0)))
            .map(|verdict| match verdict {
                Verdict::Start(client, put) => (client.0, put.options.timeout_ms),
                Verdict::Refuse(client) => (client.0, None),
            })
            .collect()
    }

    #[test]
    fn a_put_waits_until_another_is_answered_or_overdue_but_only_for_half_its_timeout() {
        let mut puts = LargePuts::new(Duration::from_secs(20));
        for (client, timeout_ms) in (0..).zip([None, None, None, None, Some(600)]) {
            puts.push(at(0), ClientId(client), put(STARTED_BYTES_MAX / 2, timeout_ms));
        }
        assert_eq!(verdicts(&mut puts, 0, &[]), [(0, Some(20_000)), (1, Some(20_000))]);
        assert_eq!(verdicts(&mut puts, 100, &[1]), [(2, Some(19_900))]);
        assert_eq!(puts.wake_at(), Some(at(300)));
        assert_eq!(verdicts(&mut puts, 300, &[1]), [(4, None)]);
        assert_eq!(puts.wake_at(), Some(at(8_000)));
        assert_eq!(verdicts(&mut puts, 8_000, &[1]), [(3, Some(12_000))]);
        assert_eq!(puts.wake_at(), None);
    }

    #[test]
    fn small_puts_and_invalid_timeouts_never_wait() {
        assert!(LargePuts::applies_to(&put(SMALL_BYTES_MAX + 1, None)));
        assert!(!LargePuts::applies_to(&put(SMALL_BYTES_MAX, None)));
        assert!(!LargePuts::applies_to(&put(SMALL_BYTES_MAX + 1, Some(0))));
    }
}
