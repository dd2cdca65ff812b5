//! Starts the gets of large objects in turn.
//!
//! If a burst of them ran at once, each would hold a part of the memory and of the links, and all
//! would fail or come too late. Only a read shows the size of an object. So the node remembers the
//! keys that it has seen to be large, and a get that finds no memory waits here for a second attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamo_datatypes::Command;
use dynamo_messages::{Options, Request, RequestExtras, Update};
use dynamo_protocol::ClientId;
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Bucket, Instant, Key, ObjectName, RequestId};

use crate::large_requests::{LargeRequests, Timed, Verdict, has_valid_timeout};

/// Objects above this size are read in turn. Hundreds of smaller ones fit into the memory for reads.
const LARGE_BYTES_MIN: usize = 1 << 20;

/// The pause after a get has found no memory, in which other reads end.
const PAUSE: Duration = Duration::from_millis(50);

/// Large keys that are remembered. A forgotten key only costs one get out of turn.
const KEYS_MAX: usize = 1024;

/// Gets that may wait: more than can be served within any usual timeout.
const WAITING_MAX: usize = 256;

/// A client's get, kept until it is answered.
#[derive(Debug, Clone)]
pub(crate) struct Get {
    pub(crate) name: ObjectName,
    /// For a typed value: the commands that read it.
    pub(crate) commands: Option<Vec<Command>>,
    pub(crate) options: Options,
    pub(crate) extras: RequestExtras,
    pub(crate) arrived: Instant,
    /// Whether an attempt has found no memory.
    pub(crate) was_refused: bool,
}

impl Get {
    /// What to keep of a request, if it only reads one object.
    pub(crate) fn of(request: &Request, extras: RequestExtras, arrived: Instant) -> Option<Self> {
        let (name, commands, options) = match request {
            Request::Get { name, options } => (name, None, options),
            Request::Update(update) if update.is_read() => {
                (&update.name, Some(update.commands.clone()), &update.options)
            }
            _ => return None,
        };
        Some(Self {
            name: name.clone(),
            commands,
            options: *options,
            extras,
            arrived,
            was_refused: false,
        })
    }

    pub(crate) fn into_request(self) -> Request {
        let Self { name, commands, options, extras, .. } = self;
        let Some(commands) = commands else { return Request::Get { name, options }.with(extras) };
        // Replicas never see the id of an update that only reads.
        let mut update = Update::new(name, commands, RequestId(0));
        update.options = options;
        Request::Update(update).with(extras)
    }
}

impl Timed for Get {
    fn options(&mut self) -> &mut Options {
        &mut self.options
    }
}

/// The gets of large objects by this node's clients.
#[derive(Debug)]
pub(crate) struct LargeGets {
    sizes: BTreeMap<ObjectName, usize>,
    queue: LargeRequests<Get>,
}

impl LargeGets {
    pub(crate) fn new(default_timeout: Duration) -> Self {
        Self { sizes: BTreeMap::new(), queue: LargeRequests::new(default_timeout) }
    }

    /// Notes the size of a written version. The object may be larger, because of its siblings.
    pub(crate) fn note_write(&mut self, name: &ObjectName, bytes: usize) {
        if self.sizes.get(name).is_none_or(|known| *known < bytes) {
            self.note_size(name, bytes);
        }
    }

    /// Notes the size of an object that a client has read.
    pub(crate) fn note_size(&mut self, name: &ObjectName, bytes: usize) {
        if bytes <= LARGE_BYTES_MIN {
            self.sizes.remove(name);
            return;
        }
        // The name may be a slice of a large frame, which must not stay in memory.
        let bucket = Bucket::plain_or_typed(name.bucket.as_bytes().to_vec()).expect("a valid name");
        let key = Key::new(name.key.as_bytes().to_vec()).expect("a valid key");
        if self.sizes.len() >= KEYS_MAX {
            self.sizes.pop_first();
        }
        self.sizes.insert(ObjectName { bucket, key }, bytes);
    }

    /// The size of an object, if it is known to be large; else 0.
    pub(crate) fn size_of(&self, name: &ObjectName) -> usize {
        self.sizes.get(name).copied().unwrap_or(0)
    }

    /// Whether a get has to wait.
    pub(crate) fn applies_to(&self, get: &Get) -> bool {
        self.sizes.contains_key(&get.name) && has_valid_timeout(&get.options)
    }

    /// Lets a get wait. Returns false if too many are waiting.
    pub(crate) fn push(&mut self, client: ClientId, get: &Get) -> bool {
        let has_room = self.queue.waiting() < WAITING_MAX;
        if has_room {
            self.queue.push(get.arrived, client, get.clone());
        }
        has_room
    }

    /// A get has found no memory. Returns whether it waits for a second attempt.
    pub(crate) fn retry(&mut self, now: Instant, client: ClientId, get: &mut Get) -> bool {
        self.queue.pause_after(client, now + PAUSE);
        if !self.sizes.contains_key(&get.name) {
            self.note_size(&get.name, OBJECT_BYTES_MAX);
        }
        !std::mem::replace(&mut get.was_refused, true) && self.push(client, get)
    }

    /// The next get whose wait ends.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        is_unanswered: impl Fn(ClientId) -> bool,
    ) -> Option<Verdict<Get>> {
        self.queue.poll(now, |get| self.sizes.get(&get.name).copied().unwrap_or(0), is_unanswered)
    }

    /// When [`poll`](Self::poll) is due even if no get is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.queue.wake_at()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::large_requests::STARTED_BYTES_MAX;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn get() -> Get {
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
        let (options, extras) = Default::default();
        Get { name, commands: None, options, extras, arrived: at(0), was_refused: false }
    }

    /// The clients whose wait ends, and whether their gets start.
    fn verdicts(gets: &mut LargeGets, ms: u64, answered: &[u64]) -> Vec<(u64, bool)> {
        std::iter::from_fn(|| gets.poll(at(ms), |client| !answered.contains(&client.0)))
            .map(|verdict| match verdict {
                Verdict::Start(client, _) => (client.0, true),
                Verdict::Refuse(client) => (client.0, false),
            })
            .collect()
    }

    #[test]
    fn gets_take_turns_while_their_key_is_known_to_be_large() {
        let mut gets = LargeGets::new(Duration::from_secs(1));
        assert!(!gets.applies_to(&get()));
        gets.note_size(&get().name, STARTED_BYTES_MAX / 2);
        assert!(gets.applies_to(&get()));
        assert!((0..4).all(|client| gets.push(ClientId(client), &get())));
        assert_eq!(verdicts(&mut gets, 0, &[]), [(0, true), (1, true)]);
        assert_eq!(verdicts(&mut gets, 100, &[1]), [(2, true)]);
        assert_eq!(gets.wake_at(), Some(at(500)));
        assert_eq!(verdicts(&mut gets, 500, &[1]), [(3, false)]);
        gets.note_size(&get().name, LARGE_BYTES_MIN);
        assert!(!gets.applies_to(&get()));
    }

    #[test]
    fn a_get_that_finds_no_memory_has_one_more_attempt_after_a_pause() {
        let (mut gets, mut get) = (LargeGets::new(Duration::from_secs(1)), get());
        assert!(gets.retry(at(10), ClientId(0), &mut get));
        assert_eq!((verdicts(&mut gets, 10, &[]), gets.wake_at()), (vec![], Some(at(60))));
        assert_eq!(verdicts(&mut gets, 60, &[]), [(0, true)]);
        assert!(!gets.retry(at(70), ClientId(0), &mut get));
    }
}
