//! Asks the home of a large collection to merge its versions.
//!
//! Only a lone version is cached and travels as patches, so every read of several would load and decode them
//! all. The merge is an ordinary update, which removes nothing.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_datatypes::{Command, Kind};
use dynamo_messages::{Request, Update};
use dynamo_types::{Instant, ObjectName, Position};
use dynamo_versioning::Hlc;

use super::Requests;

/// A node asks for one merge in this time, because each rewrites a whole collection.
const INTERVAL: Duration = Duration::from_millis(250);
/// If the versions stay, as when they merge to a string, the pause for their key doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// The keys whose pauses are remembered, at 64 bytes each. A forgotten key begins with the shortest.
const KEYS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Merges {
    /// The key for which `Node` has yet to begin the update.
    wanted: Option<ObjectName>,
    next_at: Instant,
    asked: BTreeMap<Position, Asked>,
}

#[derive(Debug)]
struct Asked {
    /// The newest timestamp among the versions.
    newest: Hlc,
    at: Instant,
    pause: Duration,
}

impl Merges {
    /// Asks for a merge, unless it is too early for this node or for these versions.
    pub(super) fn want(&mut self, now: Instant, name: &ObjectName, newest: Hlc) {
        let position = Position::of_object(name);
        let earlier = self.asked.get(&position).filter(|asked| asked.newest == newest);
        if now < self.next_at || earlier.is_some_and(|asked| now < asked.at + asked.pause) {
            return;
        }
        let pause = earlier.map_or(INTERVAL, |asked| PAUSE_MAX.min(2 * asked.pause));
        if self.asked.len() >= KEYS_MAX {
            self.asked.pop_first();
        }
        self.asked.insert(position, Asked { newest, at: now, pause });
        (self.wanted, self.next_at) = (Some(name.clone()), now + INTERVAL);
    }
}

impl Requests<'_> {
    /// The update that a read or the sweep has asked for.
    pub(crate) fn poll_merge(&mut self) -> Option<Request> {
        if let Some((name, newest)) = self.base.replica.copies.take_record_to_merge() {
            self.state.merges.want(self.base.now.monotonic, &name, newest);
        }
        let name = self.state.merges.wanted.take()?;
        // The removal for the merged kind makes a version, and the other two fail.
        let kinds = [Kind::Set, Kind::Hash, Kind::SortedSet];
        let commands = kinds.map(|kind| Command::Remove { kind, members: Vec::new() }).into();
        let mut update = Update::new(name, commands, self.base.new_request_id());
        update.options.strict = true;
        self.base.counters.merges_requested += 1;
        Some(Request::Update(update))
    }
}
