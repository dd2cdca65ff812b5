//! What clients asked and what they were told, in the order of the requests.

use core::fmt;
use core::ops::{Index, IndexMut};

use dynamo_messages::Receipt;
use dynamo_types::{Durability, Instant, ObjectName, RequestId};

/// A write, named by its index in [`History::writes`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u32);

impl WriteId {
    /// The index in [`History::writes`].
    #[must_use]
    pub fn index(self) -> usize {
        usize::try_from(self.0).expect("32 bits fit")
    }

    /// The request id that all attempts at this write carry.
    #[must_use]
    pub fn request(self) -> RequestId {
        RequestId((u128::from(REQUEST_PREFIX) << 32) | u128::from(self.0))
    }

    /// The write that a request id belongs to; none if no client of the workload made the id.
    #[must_use]
    pub fn of_request(request: RequestId) -> Option<Self> {
        let prefix = request.0 >> 32;
        let id = u32::try_from(request.0 & 0xffff_ffff).expect("the lower half");
        (prefix == u128::from(REQUEST_PREFIX)).then_some(Self(id))
    }
}

/// The upper 96 bits of the workload's request ids, which tell them from all others.
const REQUEST_PREFIX: u64 = 0x05e1_f1e5;

impl fmt::Debug for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{}", self.0)
    }
}

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{}", self.0)
    }
}

/// A key of the workload, named by its index in [`History::keys`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyIndex(pub u16);

/// A node, named by its index in the cluster, from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostIndex(pub u8);

impl HostIndex {
    /// The index in lists of all nodes.
    #[must_use]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl<T> Index<HostIndex> for Vec<T> {
    type Output = T;

    fn index(&self, host: HostIndex) -> &T {
        &self[host.index()]
    }
}

impl<T> IndexMut<HostIndex> for Vec<T> {
    fn index_mut(&mut self, host: HostIndex) -> &mut T {
        &mut self[host.index()]
    }
}

impl From<HostIndex> for u8 {
    fn from(host: HostIndex) -> Self {
        host.0
    }
}

impl fmt::Debug for HostIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Display for HostIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// A key and what its bucket promises.
#[derive(Debug, Clone)]
pub struct KeyFacts {
    /// Its name.
    pub name: ObjectName,
    /// Whether the last write wins.
    pub last_write_wins: bool,
    /// Whether a replica acknowledges a write before or after syncing it to disk.
    pub durability: Durability,
    /// The key's replicas; after a transfer, those at the end of the run.
    pub replicas: Vec<HostIndex>,
    /// How many copies of this key were damaged or removed on disks.
    pub damaged_rows: u32,
    /// Whether one of these rows vanished without a trace. Its node does not notice the loss and
    /// may answer that the record was garbage-collected.
    pub has_vanished: bool,
}

/// What a write stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// A value.
    Value,
    /// A tombstone over what the client had read.
    Delete,
    /// A tombstone over whatever the coordinator reads.
    DeleteUnseen,
}

/// What a client knows of a write at the end, after all attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No answer yet. Counts as unknown when the run ends.
    Pending,
    /// Stored with the copies that the receipt counts.
    Acknowledged(Receipt),
    /// Certainly not applied.
    Failed,
    /// Applied or not: the client cannot tell.
    Unknown,
}

/// One attempt at a write.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// The node it was sent to.
    pub host: HostIndex,
    /// When the client sent it.
    pub sent: Instant,
}

/// A write and its outcome.
#[derive(Debug, Clone)]
pub struct Write {
    /// The key.
    pub key: KeyIndex,
    /// The client's number.
    pub client: u16,
    /// The kind of write.
    pub kind: WriteKind,
    /// The writes that the client had read, and that this write replaces.
    pub parents: Vec<WriteId>,
    /// How many copies the client asked for; the bucket's w if it named no number.
    pub w: u8,
    /// When the first attempt was sent.
    pub invoked: Instant,
    /// When the client knew the outcome.
    pub ended: Option<Instant>,
    /// All attempts in order.
    pub attempts: Vec<Attempt>,
    /// What the client knows of the result.
    pub outcome: Outcome,
}

/// One value in a reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// The value of this write.
    Write(WriteId),
    /// Something that no client wrote to this key.
    Invention(String),
}

/// A read that was answered.
#[derive(Debug, Clone)]
pub struct Read {
    /// The key.
    pub key: KeyIndex,
    /// The client's number.
    pub client: u16,
    /// The node that the client asked.
    pub host: HostIndex,
    /// How many replicas had to answer: the client's r, or the bucket's.
    pub r: u8,
    /// Whether only replicas could answer, and no fallbacks with hints (`quorum=strict`).
    pub strict: bool,
    /// When the client sent the request.
    pub invoked: Instant,
    /// When the client got the answer.
    pub ended: Instant,
    /// The values of the answer.
    pub values: Vec<Seen>,
    /// Whether the client asked after all replicas had converged.
    pub after_convergence: bool,
}

impl Read {
    /// The writes whose values were seen.
    pub fn writes(&self) -> impl Iterator<Item = WriteId> + '_ {
        self.values.iter().filter_map(|seen| match seen {
            Seen::Write(write) => Some(*write),
            Seen::Invention(_) => None,
        })
    }
}

/// Everything that clients did.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The keys.
    pub keys: Vec<KeyFacts>,
    /// All writes; a [`WriteId`] is an index into them.
    pub writes: Vec<Write>,
    /// All reads that were answered.
    pub reads: Vec<Read>,
}

impl History {
    /// The facts of a key.
    #[must_use]
    pub fn key(&self, key: KeyIndex) -> &KeyFacts {
        &self.keys[usize::from(key.0)]
    }

    /// All keys in order.
    pub fn key_indices(&self) -> impl Iterator<Item = KeyIndex> + use<> {
        let count = u16::try_from(self.keys.len()).expect("few keys");
        (0..count).map(KeyIndex)
    }

    /// One write.
    #[must_use]
    pub fn write(&self, id: WriteId) -> &Write {
        &self.writes[id.index()]
    }

    /// Adds a write to the history, and returns its id.
    pub fn begin_write(&mut self, write: Write) -> WriteId {
        let id = WriteId(u32::try_from(self.writes.len()).expect("a run has few writes"));
        self.writes.push(write);
        id
    }

    pub(crate) fn writes_with_ids(&self) -> impl Iterator<Item = (WriteId, &Write)> {
        (0u32..).map(WriteId).zip(&self.writes)
    }

    /// The writes to a key.
    pub fn writes_to(&self, key: KeyIndex) -> impl Iterator<Item = (WriteId, &Write)> {
        self.writes_with_ids().filter(move |(_, write)| write.key == key)
    }

    /// All acknowledged writes with their receipts.
    pub fn acknowledged(&self) -> impl Iterator<Item = (WriteId, &Write, Receipt)> {
        self.writes_with_ids().filter_map(|(id, write)| match write.outcome {
            Outcome::Acknowledged(receipt) => Some((id, write, receipt)),
            Outcome::Pending | Outcome::Failed | Outcome::Unknown => None,
        })
    }

    /// The events of one key as text, one per line, in order of time.
    #[must_use]
    pub fn describe_key(&self, key: KeyIndex) -> String {
        let facts = self.key(key);
        let mut lines = vec![(
            Instant::ZERO,
            format!(
                "key {} on {:?}{}{}",
                facts.name,
                facts.replicas,
                if facts.last_write_wins { ", last write wins" } else { "" },
                if facts.durability == Durability::Buffered { ", buffered" } else { "" },
            ),
        )];
        for (id, write) in self.writes_to(key) {
            lines.push((
                write.invoked,
                format!(
                    "client {} writes {id} ({:?}, w={}) over {:?} via {:?}: {:?} at {}",
                    write.client,
                    write.kind,
                    write.w,
                    write.parents,
                    write.attempts.iter().map(|a| a.host).collect::<Vec<_>>(),
                    write.outcome,
                    write.ended.map_or_else(|| "never".to_owned(), seconds),
                ),
            ));
        }
        for read in self.reads.iter().filter(|read| read.key == key) {
            let (client, host, r) = (read.client, read.host, read.r);
            let text = format!(
                "client {client} reads {:?} via {host} (r={r}) until {}",
                read.values,
                seconds(read.ended)
            );
            lines.push((read.invoked, text));
        }
        lines.sort_by_key(|(at, _)| *at);
        lines.iter().map(|(at, text)| format!("  {} {text}\n", seconds(*at))).collect()
    }
}

/// An instant in seconds, with six decimal places.
#[must_use]
pub fn seconds(at: Instant) -> String {
    format!("{}.{:06}", at.0 / 1_000_000_000, at.0 % 1_000_000_000 / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_id_names_its_write() {
        assert_eq!(WriteId::of_request(WriteId(77).request()), Some(WriteId(77)));
        assert_eq!(WriteId::of_request(RequestId(77)), None);
    }
}
