//! Starts large puts in turn.
//!
//! A put in progress is copied for the disk and for each replica. If a burst of large puts started
//! at once, the copies would overflow the queues of the lanes and of the disk, and most puts would
//! end with an unknown outcome. A put that waits here has one copy, and can still be refused.

use std::time::Duration;

use dynamo_messages::{Mutation, Options, RequestExtras, Update};
use dynamo_protocol::ClientId;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_types::{Instant, ObjectName};
use dynamo_versioning::Content;

use crate::large_requests::{LargeRequests, Timed, Verdict, has_valid_timeout};

/// The large puts of this node's clients. The memory for uploads and for native requests bounds them.
#[derive(Debug)]
pub(crate) struct LargePuts(LargeRequests<Put>);

/// A client's put, or an update that writes.
#[derive(Debug)]
pub(crate) struct Put {
    pub(crate) change: Change,
    pub(crate) extras: RequestExtras,
    /// The bytes of the version that it will make, as far as they are known.
    pub(crate) bytes: usize,
}

#[derive(Debug)]
pub(crate) enum Change {
    Mutation(Mutation),
    Update(Update),
}

impl Put {
    pub(crate) fn of_mutation(mutation: Mutation, extras: RequestExtras) -> Self {
        let bytes = match &mutation.content {
            Content::Value { bytes, .. } => bytes.len(),
            Content::Tombstone => 0,
        };
        Self { change: Change::Mutation(mutation), extras, bytes }
    }

    /// Even a short command rewrites the whole value, which has `known_bytes`.
    pub(crate) fn of_update(update: Update, extras: RequestExtras, known_bytes: usize) -> Self {
        Self { bytes: update.size().max(known_bytes), change: Change::Update(update), extras }
    }

    pub(crate) fn target(&self) -> (&ObjectName, &Options) {
        let (Change::Mutation(Mutation { name, options, .. })
        | Change::Update(Update { name, options, .. })) = &self.change;
        (name, options)
    }
}

impl Timed for Put {
    fn options(&mut self) -> &mut Options {
        let (Change::Mutation(Mutation { options, .. }) | Change::Update(Update { options, .. })) =
            &mut self.change;
        options
    }
}

impl LargePuts {
    pub(crate) fn new(default_timeout: Duration) -> Self {
        Self(LargeRequests::new(default_timeout))
    }

    /// Whether a put has to wait.
    pub(crate) fn applies_to(put: &Put) -> bool {
        put.bytes > SMALL_BYTES_MAX && has_valid_timeout(put.target().1)
    }

    pub(crate) fn push(&mut self, now: Instant, client: ClientId, put: Put) {
        self.0.push(now, client, put);
    }

    /// The next put whose wait ends.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        is_unanswered: impl Fn(ClientId) -> bool,
    ) -> Option<Verdict<Put>> {
        self.0.poll(now, |put| put.bytes, is_unanswered)
    }

    /// When [`poll`](Self::poll) is due even if no put is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.0.wake_at()
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::{Bucket, Key, RequestId};

    use super::*;
    use crate::large_requests::STARTED_BYTES_MAX;

    fn put(bytes: usize, timeout_ms: Option<u32>) -> Put {
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
        let content = Content::Value { bytes: vec![0; bytes].into(), content_type: "".into() };
        let options = Options { timeout_ms, ..Options::default() };
        let mutation = Mutation { options, ..Mutation::new(name, content, RequestId(1)) };
        Put::of_mutation(mutation, RequestExtras::default())
    }

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    /// The clients whose wait ends, each with the timeout that its put starts with.
    fn verdicts(puts: &mut LargePuts, ms: u64, answered: &[u64]) -> Vec<(u64, Option<u32>)> {
        std::iter::from_fn(|| puts.poll(at(ms), |client| !answered.contains(&client.0)))
            .map(|verdict| match verdict {
                Verdict::Start(client, put) => (client.0, put.target().1.timeout_ms),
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
