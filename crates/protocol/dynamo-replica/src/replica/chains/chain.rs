//! Versions of one collection whose bytes begin with each other, and so share one buffer.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::Collection;
use dynamo_messages::VersionName;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};

use crate::collections::{CollectionSettings, GrowingBytes};
use crate::rows::begins_with;

/// Twice the versions that one turn of a slot can make.
const VERSIONS_MAX: usize = 2048;
/// More than the holders of a key during a transfer.
const RECEIVERS_MAX: usize = 16;

/// A version, and how many of the chain's bytes it has.
pub(super) type Link = (VersionName, usize);

#[derive(Debug)]
pub(super) struct Chain {
    buffer: Box<dyn GrowingBytes>,
    /// The buffer's content. It may end in the patch of an update that got no version.
    bytes: Bytes,
    /// In the order in which this node has met them.
    versions: VecDeque<Link>,
    /// Made by the first command: a node that only stores the versions needs none.
    decoded: Option<Box<Collection>>,
    receivers: Vec<Receiver>,
}

/// What this node has sent to a holder of the key.
#[derive(Debug)]
struct Receiver {
    node: NodeId,
    longest: Link,
    /// The last version that was sent whole, and when.
    whole: Option<(Link, Instant)>,
}

/// How often a put has sent its version to one holder.
#[derive(Debug, Clone, Copy)]
pub enum Attempt {
    /// The holder has refused no patch of this put.
    First,
    /// The holder has refused the patch that was sent at this time.
    Second(Instant),
    /// The holder has refused two patches.
    Last,
}

impl Chain {
    pub(super) fn new(settings: &CollectionSettings, bytes: &[u8]) -> Self {
        let mut buffer = (settings.new_buffer)(capacity_for(bytes.len()));
        let bytes = buffer.append(bytes);
        Self { buffer, bytes, versions: VecDeque::new(), decoded: None, receivers: Vec::new() }
    }

    pub(super) fn memory(&self) -> usize {
        capacity_for(self.bytes.len())
            + self.versions.capacity() * size_of::<Link>()
            + self.decoded.as_deref().map_or(0, Collection::memory)
    }

    pub(super) fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// The version that this node has met last.
    pub(super) fn latest(&self) -> Option<VersionName> {
        self.versions.back().map(|(name, _)| *name)
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = VersionName> {
        self.versions.iter().map(|(name, _)| *name)
    }

    pub(super) fn bytes_of(&self, version: VersionName) -> Option<Bytes> {
        let (_, length) = self.versions.iter().rev().find(|(name, _)| *name == version)?;
        Some(self.bytes.slice(..*length))
    }

    /// The length of these bytes, if the chain begins with them.
    pub(super) fn length_of(&self, bytes: &[u8]) -> Option<usize> {
        begins_with(&self.bytes, bytes).then_some(bytes.len())
    }

    /// Takes the bytes of a version, if they begin with the chain's or the reverse. Returns them as a
    /// slice of the buffer.
    pub(super) fn adopt(&mut self, version: VersionName, bytes: &[u8]) -> Option<Bytes> {
        let shared = self.extend(0, bytes)?;
        if self.versions.len() == VERSIONS_MAX {
            self.versions.pop_front();
        }
        self.versions.push_back((version, shared.len()));
        Some(shared)
    }

    /// Notes that all bytes of a new chain are those of this version, and returns them.
    pub(super) fn name_all(&mut self, version: VersionName) -> Bytes {
        self.versions.push_back((version, self.bytes.len()));
        self.bytes.clone()
    }

    /// The first `length` bytes, followed by `patches`. `None` if the chain goes on differently.
    pub(super) fn extend(&mut self, mut length: usize, patches: &[u8]) -> Option<Bytes> {
        if planted(PlantedBug::CacheKeepsRefusedUpdate) {
            length = if length == 0 { 0 } else { self.bytes.len() };
        }
        let rest = &self.bytes[length..];
        if !begins_with(rest, patches) {
            let added = begins_with(patches, rest).then(|| &patches[rest.len()..])?;
            self.bytes = self.buffer.append(added);
        }
        Some(self.bytes.slice(..length + patches.len()))
    }

    pub(super) fn take_decoded(&mut self) -> Box<Collection> {
        self.decoded.take().unwrap_or_default()
    }

    /// The collection must show a version of this chain, or none.
    pub(super) fn put_decoded(&mut self, decoded: Box<Collection>) {
        self.decoded = Some(decoded);
    }

    /// Notes that a version is sent to a node. Returns the base of its patch, or `None` if it must
    /// travel whole. A lane keeps its order, so the node has whatever was sent before, unless it
    /// refuses.
    pub(super) fn base_for(
        &mut self,
        node: NodeId,
        sent: Link,
        attempt: Attempt,
        now: Instant,
    ) -> Option<Link> {
        let known = self.receivers.iter().position(|receiver| receiver.node == node);
        let known = known.map(|place| self.receivers.remove(place));
        let base = match (attempt, &known) {
            (Attempt::First, None) => self.versions.iter().rfind(|it| it.1 < sent.1).copied(),
            (Attempt::First, Some(known)) => Some(known.longest),
            // The patches under way are all refused. One whole version serves as their new base.
            (Attempt::Second(since), Some(Receiver { whole: Some((whole, at)), .. })) => {
                (*at >= since).then_some(*whole)
            }
            (Attempt::Second(_) | Attempt::Last, _) => None,
        };
        let base = base.filter(|(_, length)| *length <= sent.1);
        let receiver = match (base, known) {
            (None, _) => Receiver { node, longest: sent, whole: Some((sent, now)) },
            (Some(_), None) => Receiver { node, longest: sent, whole: None },
            (Some(_), Some(known)) if known.longest.1 > sent.1 => known,
            (Some(_), Some(known)) => Receiver { longest: sent, ..known },
        };
        if self.receivers.len() == RECEIVERS_MAX {
            self.receivers.remove(0);
        }
        self.receivers.push(receiver);
        base
    }
}

/// A collection begins anew once its patches have half of its length.
pub(super) fn capacity_for(length: usize) -> usize {
    length * 2
}
