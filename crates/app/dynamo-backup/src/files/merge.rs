//! Reads a bucket from all backups of a chain at once. The newest entry of a key wins.
//!
//! Every backup has its objects in the order of the ring, so one part of each is enough in memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;
use std::vec;

use anyhow::{Context as _, ensure};
use dynamo_client::{Bucket, Key};
use dynamo_types::Position;

use super::chain::{ChainedBucket, Layer, RingPlace};
use super::folder::Folder;
use super::part::{Damage, Draft, Objects, Part, SavedObject};

/// The objects that a bucket held at its newest backup, in the order of the ring and without deleted keys.
pub(crate) struct Merge {
    bucket: Bucket,
    /// Newest first.
    sources: Vec<Source>,
    /// The next key of each source. Of equal keys, that of the newest source comes first.
    heads: BinaryHeap<Reverse<(Position, Key, usize)>>,
    /// The sources whose next key must be read before any other key is taken.
    behind: Vec<usize>,
    last: Option<RingPlace>,
    draft: Draft,
    /// Whether a single source has the whole bucket, so that its parts need no merging.
    is_plain: bool,
    /// The last key to omit, until it has been found.
    skips_through: Option<Key>,
    range: (Bound<RingPlace>, Bound<RingPlace>),
}

struct Source {
    folder: Arc<dyn Folder>,
    parts: vec::IntoIter<Part>,
    objects: Option<Objects>,
    head: Option<SavedObject>,
}

impl Merge {
    pub(crate) fn new(bucket: &Bucket, saved: &ChainedBucket) -> Self {
        let source = |Layer { folder, parts }: &Layer| Source {
            folder: Arc::clone(folder),
            parts: parts.clone().into_iter(),
            objects: None,
            head: None,
        };
        Self {
            bucket: bucket.clone(),
            sources: saved.layers.iter().map(source).collect(),
            heads: BinaryHeap::new(),
            behind: (0..saved.layers.len()).collect(),
            last: None,
            draft: Draft::default(),
            is_plain: saved.has_base && saved.layers.len() == 1,
            skips_through: saved.skips_through.clone(),
            range: saved.range.clone(),
        }
    }

    /// Returns about a part's worth of objects, or `None` at the end. Behind a damaged part, older
    /// entries may take the place of that part's.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Result<Objects, Damage>>> {
        // Looking for the exact key means that a wrong position causes an error instead of a gap.
        while let Some(last) = self.skips_through.clone() {
            let found = self.next_unskipped()?.with_context(|| {
                format!(
                    "{} lacks the key at which to resume; delete the --resume file",
                    self.bucket
                )
            })?;
            let Ok(mut objects) = found else { return Ok(Some(found)) };
            while let Some(object) = objects.next()? {
                if object.key == last {
                    self.skips_through = None;
                    return Ok(Some(Ok(objects)));
                }
            }
        }
        self.next_unskipped()
    }

    fn next_unskipped(&mut self) -> anyhow::Result<Option<Result<Objects, Damage>>> {
        if self.is_plain {
            return self.sources[0].next_part();
        }
        while !self.draft.is_full() {
            while let Some(&age) = self.behind.last() {
                let source = &mut self.sources[age];
                if let Err(damage) = source.advance()? {
                    return Ok(Some(Err(damage)));
                }
                self.heads.extend(source.head.as_ref().map(|SavedObject { key, .. }| {
                    Reverse((Position::of(&self.bucket, key), key.clone(), age))
                }));
                self.behind.pop();
            }
            let Some(Reverse((position, key, age))) = self.heads.pop() else { break };
            self.behind.push(age);
            let place = (position, key);
            let is_in_range = self.range.contains(&place);
            let place = Some(place);
            ensure!(
                self.last <= place,
                "a part of {} is not in the order of the ring",
                self.bucket
            );
            let object = self.sources[age].head.take().filter(|_| self.last != place);
            if let Some(object) = object.filter(|object| is_in_range && !object.is_deleted()) {
                self.draft.add(object);
            }
            self.last = place;
        }
        Ok(std::mem::take(&mut self.draft).into_objects().map(Ok))
    }
}

impl Source {
    fn next_part(&mut self) -> anyhow::Result<Option<Result<Objects, Damage>>> {
        self.parts.next().map(|part| part.objects(&*self.folder)).transpose()
    }

    /// Reads the next object into `head`. After damage, the next call goes on with the next part.
    fn advance(&mut self) -> anyhow::Result<Result<(), Damage>> {
        loop {
            self.head = self.objects.as_mut().map(Objects::next).transpose()?.flatten();
            if self.head.is_some() {
                return Ok(Ok(()));
            }
            self.objects = None;
            match self.next_part()? {
                Some(Ok(objects)) => self.objects = Some(objects),
                Some(Err(damage)) => return Ok(Err(damage)),
                None => return Ok(Ok(())),
            }
        }
    }
}
