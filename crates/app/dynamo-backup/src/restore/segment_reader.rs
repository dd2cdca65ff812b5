//! Yields the objects of one segment of a bucket, while another thread loads the segment's next part.

use dynamo_client::{Bucket, Key};
use tokio::task::JoinHandle;

use super::present_keys::PresentKeys;
use crate::files::merge::Merge;
use crate::files::part::{Damage, Objects, SavedObject};
use crate::files::segments::Segment;

type Loading = JoinHandle<(Merge, anyhow::Result<Option<Result<Objects, Damage>>>)>;

pub(super) struct SegmentReader {
    /// See [`Segment`].
    pub(super) start: Option<Key>,
    end: Option<Key>,
    /// Every object of the segment up to this key has been yielded, in this run or an earlier one.
    pub(super) done: Option<Key>,
    /// The target's keys in this segment. It is set once the target bucket has been prepared.
    pub(super) present: Option<PresentKeys>,
    objects: Option<Objects>,
    /// `None` once the segment has ended.
    loading: Option<Loading>,
}

impl SegmentReader {
    /// Starts to load the first part.
    pub(super) fn open(bucket: &Bucket, segment: Segment) -> Self {
        let Segment { start, end, done, saved, .. } = segment;
        let loading = Some(load(Merge::new(bucket, &saved)));
        Self { start, end, done, present: None, objects: None, loading }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.loading.is_none()
    }

    /// Whether the object that was yielded last is the last of its part.
    pub(super) fn is_at_end_of_part(&self) -> bool {
        self.objects.as_ref().is_none_or(Objects::is_empty)
    }

    /// After damage, the next call continues with the next part.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Result<SavedObject, Damage>>> {
        loop {
            if let Some(object) = self.objects.as_mut().map(Objects::next).transpose()?.flatten() {
                self.done = Some(object.key.clone());
                return Ok(Some(Ok(object)));
            }
            self.objects = None;
            let Some(loading) = self.loading.take() else { return Ok(None) };
            let (merge, loaded) = loading.await?;
            let Some(loaded) = loaded? else {
                // A resumed run then needs none of this segment's parts.
                self.done = self.end.clone().or(self.done.take());
                return Ok(None);
            };
            self.loading = Some(load(merge));
            match loaded {
                Ok(objects) => self.objects = Some(objects),
                Err(damage) => return Ok(Some(Err(damage))),
            }
        }
    }
}

fn load(mut merge: Merge) -> Loading {
    tokio::task::spawn_blocking(move || {
        let loaded = merge.next();
        (merge, loaded)
    })
}
