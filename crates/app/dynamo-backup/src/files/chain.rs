//! A backup together with the earlier backups that it needs. A backup without a parent is a chain of one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use anyhow::Context as _;
use dynamo_bulk::text::counted;
use dynamo_client::{Bucket, Key, WallTime};
use dynamo_types::Position;

use super::check::{self, Depth, Report};
use super::folder::Folder;
use super::manifest::{Heading, Link};
use super::merge::Merge;
use super::part::{Damage, Part};
use super::segments::ResumedSegment;
use super::series::folder_name;

/// Orders the objects of a bucket as its parts do.
pub(crate) type RingPlace = (Position, Key);

pub(crate) fn ring_place(bucket: &Bucket, key: Key) -> RingPlace {
    (Position::of(bucket, &key), key)
}

/// Which files of the earlier backups a check covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those that a restore reads: of each bucket, the files since it was last saved in full.
    Needed,
    Whole,
}

pub(crate) struct Chain {
    /// The backup that was asked for. Its buckets have moved to `buckets`.
    pub(crate) newest: Report,
    pub(crate) buckets: BTreeMap<Bucket, ChainedBucket>,
    /// A line for each bucket that an increment has saved in full.
    pub(crate) fallbacks: Vec<String>,
    /// When the oldest backup that was read began.
    pub(super) began: Option<String>,
    /// What the newest backup holds, for people.
    summary: String,
    /// The first reason why the earlier backups are not whole.
    earlier_damage: Option<String>,
}

#[derive(Clone)]
pub(crate) struct ChainedBucket {
    /// From the newest backup that has the bucket.
    pub(crate) heading: Heading,
    /// Newest first.
    pub(super) layers: Vec<Layer>,
    /// Whether the last layer has the bucket in full.
    pub(super) has_base: bool,
    /// Objects that the cluster refused to return for the first layer. A later backup saves such a
    /// bucket in full, so no other layer lacks any.
    pub(super) missing: u64,
    /// A merge omits this key and all keys before it.
    pub(super) skips_through: Option<Key>,
    /// A merge omits the keys outside this range. Each bound is the last key of a part.
    pub(super) range: (Bound<RingPlace>, Bound<RingPlace>),
    /// The progress of an interrupted restore beyond `skips_through`.
    pub(crate) resumed_segments: Vec<ResumedSegment>,
}

impl ChainedBucket {
    pub(crate) fn has_parts(&self) -> bool {
        self.layers.iter().any(|layer| !layer.parts.is_empty())
    }
}

/// The intact parts that one backup has of a bucket, in the order of the ring.
#[derive(Clone)]
pub(super) struct Layer {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) parts: Vec<Part>,
}

/// The order in which buckets are restored. Linearizable buckets come last, because a cluster without a
/// majority, or of an older format, can still take all others.
pub(crate) fn restore_order(a: &Bucket, b: &Bucket) -> Ordering {
    (a.is_linearizable(), a).cmp(&(b.is_linearizable(), b))
}

/// Like [`check::check`], for a backup and its ancestors.
pub(crate) fn check(
    folder: Box<dyn Folder>,
    only: &[Bucket],
    depth: Depth,
    scope: Scope,
    mut checked: impl FnMut(Option<Damage>),
) -> anyhow::Result<Chain> {
    let mut newest = check::check(&*folder, only, depth, &mut checked)?;
    let root = folder.parent();
    let mut chain = Chain {
        newest: Report::default(),
        buckets: BTreeMap::new(),
        fallbacks: Vec::new(),
        began: None,
        summary: newest.to_string(),
        earlier_damage: None,
    };
    chain.add(folder, &mut newest, true);
    // A bucket that a whole manifest lacks had ceased to exist. A damaged one may have lost its name.
    let mut takes_buckets = !newest.has_whole_manifest();
    chain.newest = newest;
    let Some(Link { number, first, parent }) = chain.newest.link.clone() else { return Ok(chain) };

    let mut expected_check = parent;
    for number in (first..number).rev() {
        let wanted = if scope == Scope::Whole || takes_buckets {
            only.to_vec()
        } else if chain.without_base().next().is_some() {
            chain.without_base().cloned().collect()
        } else {
            break;
        };
        let (name, expected) = (folder_name(number), expected_check.take());
        let folder = root.inside(&name);
        let mut report = match check::check_present(&*folder, &wanted, depth, &mut checked)? {
            Ok(report) => report,
            Err(damage) => {
                chain.note_damage(format!("it needs the backup {name}, but {damage}"));
                continue;
            }
        };
        let is_other = |link: &Link| (link.number, link.first) != (number, first);
        let clusters = report.cluster.as_ref().zip(chain.newest.cluster.as_ref());
        if report.link.as_ref().is_some_and(is_other)
            || clusters.is_some_and(|(earlier, newest)| earlier != newest)
            || report.has_whole_manifest() && expected.is_some_and(|it| it != report.last_check)
        {
            chain.note_damage(format!("{name} is not the parent of the backup after it"));
            break;
        }
        if let Some(damage) = report.damage() {
            chain.note_damage(format!("the earlier backup {name} is not whole: {damage}"));
        }
        chain.add(folder, &mut report, takes_buckets);
        if depth == Depth::Sizes {
            // Only `--check` prints them, and a long chain of many buckets has millions.
            chain.fallbacks.clear();
        }
        takes_buckets &= !report.has_whole_manifest();
        expected_check = report.link.and_then(|link| link.parent);
    }
    let baseless = chain.without_base().next().cloned();
    if let Some(bucket) = baseless {
        chain.note_damage(format!("no backup of its chain has {bucket} in full"));
    }
    Ok(chain)
}

impl Chain {
    /// Takes the buckets of the next older backup.
    fn add(&mut self, folder: Box<dyn Folder>, report: &mut Report, takes_buckets: bool) {
        let (folder, link) = (Arc::<dyn Folder>::from(folder), report.link.as_ref());
        for (bucket, saved) in std::mem::take(&mut report.buckets) {
            if let Some((link, reason)) = link.zip(saved.heading.full.as_ref()) {
                let name = folder_name(link.number);
                self.fallbacks.push(format!("{bucket} is saved in full in {name}: {reason}"));
            }
            let has_base = !saved.heading.is_of_changes(link);
            let missing = saved.parts.values().map(|part| part.missing).sum();
            let parts = saved.parts.into_values().collect();
            let layer = Layer { folder: Arc::clone(&folder), parts };
            match self.buckets.get_mut(&bucket) {
                Some(chained) if !chained.has_base => {
                    // An increment by an older release does not know the indexes.
                    chained.heading.indexes =
                        chained.heading.indexes.take().or(saved.heading.indexes);
                    chained.layers.push(layer);
                    chained.has_base = has_base;
                }
                None if takes_buckets => {
                    let chained = ChainedBucket {
                        heading: saved.heading,
                        layers: vec![layer],
                        has_base,
                        missing,
                        skips_through: None,
                        range: (Bound::Unbounded, Bound::Unbounded),
                        resumed_segments: Vec::new(),
                    };
                    self.buckets.insert(bucket, chained);
                }
                Some(_) | None => {}
            }
        }
        self.began.clone_from(&report.began);
    }

    fn without_base(&self) -> impl Iterator<Item = &Bucket> {
        self.buckets.iter().filter(|(_, saved)| !saved.has_base).map(|(bucket, _)| bucket)
    }

    fn note_damage(&mut self, damage: String) {
        self.earlier_damage.get_or_insert(damage);
    }

    /// Omits a saved object and everything that a restore writes before it. Parts that hold only such
    /// objects are never read. The buckets in `except` stay whole, and all buckets keep their settings.
    pub(crate) fn skip_through(
        &mut self,
        bucket: &Bucket,
        key: Key,
        except: &BTreeSet<Bucket>,
    ) -> anyhow::Result<()> {
        for (other, saved) in &mut self.buckets {
            if restore_order(other, bucket).is_lt() && !except.contains(other) {
                saved.layers.clear();
            }
        }
        if except.contains(bucket) {
            return Ok(());
        }
        let saved = self.buckets.get_mut(bucket);
        let saved =
            saved.with_context(|| format!("cannot resume: the backup has no bucket {bucket}"))?;
        let last = ring_place(bucket, key.clone());
        for Layer { parts, .. } in &mut saved.layers {
            let mut finished = 0;
            while let Some(part) = parts.get(finished)
                && ring_place(bucket, part.last_key()?) < last
            {
                finished += 1;
            }
            parts.drain(..finished);
        }
        saved.skips_through = Some(key);
        Ok(())
    }

    /// Whether a restore at this time would write any object. Reads parts until it finds one.
    pub(crate) fn has_value_at(&self, now: WallTime) -> anyhow::Result<bool> {
        for (bucket, saved) in &self.buckets {
            let mut merge = Merge::new(bucket, saved);
            while let Some(objects) = merge.next()? {
                let mut objects = objects?;
                while let Some(object) = objects.next()? {
                    if object.has_value_at(now) {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    pub(crate) fn is_increment(&self) -> bool {
        self.newest.link.as_ref().is_some_and(|link| link.parent.is_some())
    }

    /// Why the files are not as they were written, if they are not.
    pub(super) fn damage(&self) -> Option<String> {
        self.newest.damage().or_else(|| self.earlier_damage.clone())
    }

    /// Why the backup is not whole, if it is not.
    pub(crate) fn defect(&self) -> Option<String> {
        self.damage().or_else(|| self.newest.defect())
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.newest.link.as_ref().filter(|_| self.is_increment()) {
            Some(Link { number, first, .. }) => {
                let earlier = counted(number.saturating_sub(*first), "earlier backup");
                write!(f, "{earlier} and an increment of {}", self.summary)
            }
            None => f.write_str(&self.summary),
        }
    }
}
