//! The large collections that clients have used lately (protocol rule 13).
//!
//! The bytes of such a version are those of the version before it, followed by a patch. A [`Chain`]
//! keeps them in one buffer, so a record holds its value as a slice, and a patch makes the next value
//! without a copy.
//!
//! The cache says which bytes a version has, which never changes. It does not say which version is
//! current or stored, so no store, failure or repair can make it wrong.

mod chain;
mod loans;

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::patches::{has_patchable, lone_patchable, lone_value, takes_patches};
use dynamo_messages::{PATCHES_FROM, VersionName};
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Format, Instant, NodeId, ObjectName, Position};
use dynamo_versioning::Record;

use super::keyed_queue::{HashKey, KeyedQueue};
use crate::collections::CollectionSettings;
use crate::long_work::LongWorkSettings;
use crate::rows::begins_with;
use chain::{Chain, capacity_for};

pub use chain::Attempt;
pub(crate) use loans::Loan;

/// When a collection begins anew, the requests under way still use its previous chain.
const CHAINS_PER_KEY: usize = 2;
/// They have ended when the new chain has this many versions.
const REPLACES_AFTER: usize = 256;
/// The memory of an entry besides its chains, with the longest name.
const ENTRY_BYTES: usize = 2048;

/// A copy of up to this size takes a few microseconds, so it does no harm if it is evicted at once.
const CHEAP_COPY_BYTES_MAX: usize = 64 << 10;

/// See [`LongWorkSettings::discard`].
type Discard = fn(Box<dyn Send>, usize);

/// An object's position and name.
pub(crate) type Named<'a> = (Position, &'a ObjectName);

/// The chains of each key, bounded in bytes, and evicted like the cache of rows.
#[derive(Debug)]
pub struct Chains {
    entries: KeyedQueue<Position, Entry>,
    bytes: usize,
    /// `None` if this node makes no patches and refuses those of others.
    settings: Option<CollectionSettings>,
    format: Format,
    discard: Discard,
}

#[derive(Debug)]
struct Entry {
    /// Two names could be crafted to have one position.
    name: ObjectName,
    /// The oldest first.
    chains: Vec<Chain>,
    was_used: bool,
    discard: Discard,
}

impl Chains {
    pub(super) fn new(hash_key: HashKey, format: Format) -> Self {
        let discard = LongWorkSettings::default().discard;
        Self { entries: KeyedQueue::new(hash_key), bytes: 0, settings: None, format, discard }
    }

    pub(crate) fn discard_with(&mut self, discard: Discard) {
        self.discard = discard;
    }

    pub(crate) fn enable(&mut self, settings: CollectionSettings) {
        self.settings = Some(settings);
    }

    pub(super) fn format_raised(&mut self, format: Format) {
        self.format = format;
    }

    /// Whether this node's disk may hold patchable values and their tails.
    pub(super) fn are_in_format(&self) -> bool {
        self.format >= PATCHES_FROM
    }

    /// Keeps a record's version if it is lone, patchable and not too large, and makes its value a slice of the chain.
    /// Returns whether it has. Forgets a key that is no large collection any more.
    pub fn learn(&mut self, key: Named<'_>, record: &mut Record) -> bool {
        let Some((version, bytes)) = lone_patchable(&key.1.bucket, record) else {
            self.forget_unless_patchable(key, record);
            return false;
        };
        if self.is_too_small_for(bytes.len()) {
            return false;
        }
        let shared = self.change(key, |entry, settings| entry.learn(settings, version, bytes).1);
        shared.map(|shared| set_value(record, version, shared)).is_some()
    }

    /// Whether a value must stay out of the cache, because that would evict it at once. Each request would
    /// otherwise make copies of its own, whose time and memory no budget counts.
    pub(super) fn is_too_small_for(&self, bytes: usize) -> bool {
        bytes > CHEAP_COPY_BYTES_MAX
            && self.settings.is_some_and(|it| ENTRY_BYTES + capacity_for(bytes) > it.cache_bytes)
    }

    fn forget_unless_patchable(&mut self, key: Named<'_>, record: &Record) {
        if self.entry(key).is_some() && !has_patchable(&key.1.bucket, record) {
            self.change(key, |entry, _| entry.clear());
        }
    }

    /// Whether the cache has the value of a record's only version.
    pub fn holds(&self, key: Named<'_>, record: &Record) -> bool {
        lone_value(record).is_some_and(|(version, _)| self.bytes_of(key, version).is_some())
    }

    /// Gives a record that came without its value the cached one. Returns whether there is one.
    pub fn fill(&self, key: Named<'_>, record: &mut Record) -> bool {
        let Some((version, _)) = lone_value(record) else { return false };
        let mut bytes = self.bytes_of(key, version);
        if planted(PlantedBug::ReadIgnoresNewerDots) {
            bytes = bytes.or_else(|| self.bytes_of(key, self.latest(key)?));
        }
        bytes.map(|bytes| set_value(record, version, bytes)).is_some()
    }

    /// The newest version of a key that is cached.
    pub fn latest(&self, key: Named<'_>) -> Option<VersionName> {
        self.entry(key)?.chains.iter().filter_map(Chain::latest).max_by_key(|name| name.hlc)
    }

    /// The newest cached version of a key that is older than this one.
    pub fn latest_before(&self, key: Named<'_>, later: VersionName) -> Option<VersionName> {
        let versions = self.entry(key)?.chains.iter().flat_map(Chain::versions);
        versions.filter(|name| name.hlc < later.hlc).max_by_key(|name| name.hlc)
    }

    /// A record with its patches since `base` in place of its value, if that begins with the base.
    pub fn patch_since(
        &self,
        key: Named<'_>,
        base: VersionName,
        record: &Record,
    ) -> Option<Record> {
        let (version, bytes) = lone_patchable(&key.1.bucket, record)?;
        let base = self.bytes_of(key, base).filter(|base| begins_with(bytes, base))?;
        Some(record.clone().with_value(version.dot, bytes.slice(base.len()..)))
    }

    /// Undoes [`patch_since`](Self::patch_since), and learns the version. Returns false, and leaves the
    /// record as it is, if the base is not cached or the value would outgrow a message.
    pub fn join(&mut self, key: Named<'_>, base: VersionName, record: &mut Record) -> bool {
        let Some((version, patches)) = lone_value(record) else { return false };
        let mut base = self.bytes_of(key, base);
        if planted(PlantedBug::PatchJoinsAnotherBase) {
            base = base.or_else(|| self.bytes_of(key, self.latest(key)?));
        }
        let fits = |base: &Bytes| base.len() + patches.len() <= OBJECT_BYTES_MAX;
        let Some(base) = base.filter(fits) else { return false };
        let joined = self.change(key, |entry, settings| {
            let bytes = entry.extend(settings, &base, patches);
            entry.learn(settings, version, &bytes).1
        });
        joined.map(|joined| set_value(record, version, joined)).is_some()
    }

    /// Notes that a put sends this piece to a holder. Returns the patch to send instead, with its base.
    pub fn patch_for(
        &mut self,
        key: Named<'_>,
        (holder, attempt): (NodeId, Attempt),
        piece: &Record,
        now: Instant,
    ) -> Option<(VersionName, Record)> {
        let (version, bytes) = lone_patchable(&key.1.bucket, piece)?;
        let (base, length) = self.change(key, |entry, settings| {
            let (place, _) = entry.learn(settings, version, bytes);
            entry.chains[place].base_for(holder, (version, bytes.len()), attempt, now)
        })??;
        Some((base, piece.clone().with_value(version.dot, bytes.slice(length..))))
    }

    pub(super) fn bytes_of(&self, key: Named<'_>, version: VersionName) -> Option<Bytes> {
        self.entry(key)?.find(version).map(|(_, bytes)| bytes)
    }

    fn entry(&self, (position, name): Named<'_>) -> Option<&Entry> {
        if self.bytes == 0 || !takes_patches(&name.bucket) {
            return None;
        }
        self.entries.get(&position).filter(|entry| entry.name == *name && !entry.chains.is_empty())
    }

    /// Changes a key's entry, and then evicts what exceeds the bound. `None` if the cache is off.
    fn change<T>(
        &mut self,
        (position, name): Named<'_>,
        change: impl FnOnce(&mut Entry, &CollectionSettings) -> T,
    ) -> Option<T> {
        let settings = self.settings.as_ref()?;
        let discard = self.discard;
        let empty =
            || Entry { name: name.detached(), chains: Vec::new(), was_used: false, discard };
        if self.entries.get(&position).is_none() {
            self.entries.push_back(position, empty());
            self.bytes += ENTRY_BYTES;
        }
        let entry = self.entries.get_mut(&position)?;
        self.bytes -= entry.memory();
        if entry.name != *name {
            entry.clear();
            entry.name = name.detached();
        }
        let result = change(entry, settings);
        entry.was_used = !entry.chains.is_empty();
        self.bytes += entry.memory();
        let (mut evicted, bytes_before) = (Vec::new(), self.bytes);
        // Each use spares an entry once, so this ends after two rounds.
        while self.bytes > settings.cache_bytes
            && let Some((position, entry)) = self.entries.pop_front()
        {
            if entry.was_used {
                self.entries.push_back(position, Entry { was_used: false, ..entry });
            } else {
                self.bytes -= entry.memory();
                evicted.push(entry);
            }
        }
        // One large collection may evict dozens of small ones, and freeing them all takes long.
        if !evicted.is_empty() {
            discard(Box::new(evicted), bytes_before - self.bytes);
        }
        Some(result)
    }
}

impl Entry {
    fn memory(&self) -> usize {
        ENTRY_BYTES + self.chains.iter().map(Chain::memory).sum::<usize>()
    }

    fn remove(&mut self, place: usize) {
        let chain = self.chains.remove(place);
        let bytes = chain.memory();
        (self.discard)(Box::new(chain), bytes);
    }

    fn clear(&mut self) {
        (0..self.chains.len()).rev().for_each(|place| self.remove(place));
    }

    /// The place of a version's chain, and the version's bytes.
    fn find(&self, version: VersionName) -> Option<(usize, Bytes)> {
        let mut chains = self.chains.iter().enumerate().rev();
        chains.find_map(|(place, chain)| Some((place, chain.bytes_of(version)?)))
    }

    /// Like [`find`](Self::find), after adding the version if it is new.
    fn learn(
        &mut self,
        settings: &CollectionSettings,
        version: VersionName,
        bytes: &[u8],
    ) -> (usize, Bytes) {
        if self.chains.get(1).is_some_and(|newer| newer.version_count() >= REPLACES_AFTER) {
            self.remove(0);
        }
        self.find(version).unwrap_or_else(|| {
            let mut chains = self.chains.iter_mut().enumerate().rev();
            let adopted = chains.find_map(|(place, it)| Some((place, it.adopt(version, bytes)?)));
            adopted.unwrap_or_else(|| {
                let shared = self.push(Chain::new(settings, bytes)).name_all(version);
                (self.chains.len() - 1, shared)
            })
        })
    }

    /// The bytes of `base`, followed by `patches`.
    fn extend(&mut self, settings: &CollectionSettings, base: &[u8], patches: &[u8]) -> Bytes {
        let mut chains = self.chains.iter_mut().rev();
        let extended = chains.find_map(|chain| chain.extend(chain.length_of(base)?, patches));
        extended.unwrap_or_else(|| {
            let fork = self.push(Chain::new(settings, base));
            fork.extend(base.len(), patches).expect("the chain ends with the base")
        })
    }

    /// Adds a chain, in place of the one whose last version is the oldest.
    fn push(&mut self, chain: Chain) -> &mut Chain {
        let age = |place: &usize| self.chains[*place].latest().map(|version| version.hlc);
        if self.chains.len() == CHAINS_PER_KEY
            && let Some(oldest) = (0..CHAINS_PER_KEY).min_by_key(age)
        {
            self.remove(oldest);
        }
        self.chains.push(chain);
        self.chains.last_mut().expect("it was just added")
    }
}

fn set_value(record: &mut Record, version: VersionName, bytes: Bytes) {
    *record = core::mem::take(record).with_value(version.dot, bytes);
}
