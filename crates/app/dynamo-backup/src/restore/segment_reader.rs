//! Yields the objects of one segment of a bucket, while another thread loads the segment's next part.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use dynamo_client::{Bucket, Key};
use tokio::task::JoinHandle;

use super::present_keys::PresentKeys;
use crate::files::merge::Merge;
use crate::files::part::{Damage, Objects, SavedObject};
use crate::files::segments::Segment;

/// `None` at the end of the segment.
type Next = anyhow::Result<Option<Result<SavedObject, Damage>>>;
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

    /// Whether the object that was yielded last is the last of its part.
    pub(super) fn is_at_end_of_part(&self) -> bool {
        self.objects.as_ref().is_none_or(Objects::is_empty)
    }

    /// After damage, the next call continues with the next part.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        loop {
            if let Some(object) = self.objects.as_mut().map(Objects::next).transpose()?.flatten() {
                self.done = Some(object.key.clone());
                return Poll::Ready(Ok(Some(Ok(object))));
            }
            self.objects = None;
            let Some(loading) = &mut self.loading else { return Poll::Ready(Ok(None)) };
            let ended = ready!(Pin::new(loading).poll(cx));
            self.loading = None;
            let (merge, loaded) = ended?;
            let Some(loaded) = loaded? else {
                // A resumed run then needs none of this segment's parts.
                self.done = self.end.clone().or(self.done.take());
                return Poll::Ready(Ok(None));
            };
            self.loading = Some(load(merge));
            match loaded {
                Ok(objects) => self.objects = Some(objects),
                Err(damage) => return Poll::Ready(Ok(Some(Err(damage)))),
            }
        }
    }
}

/// Reads from the segment with the fewest writes `in_flight`, among those that need not wait for a download.
/// So the segments share the concurrency equally, and neither a slow replica set nor a slow part delays the others.
/// Returns the segment's index, or `None` once all have ended.
pub(super) async fn next_of(
    readers: &mut [SegmentReader],
    in_flight: &[usize],
) -> Option<(usize, Next)> {
    let mut open = Vec::from_iter((0..readers.len()).filter(|it| readers[*it].loading.is_some()));
    if open.is_empty() {
        return None;
    }
    open.sort_by_key(|segment| in_flight[*segment]);
    poll_fn(|cx| {
        for &segment in &open {
            if let Poll::Ready(next) = readers[segment].poll_next(cx) {
                return Poll::Ready(Some((segment, next)));
            }
        }
        Poll::Pending
    })
    .await
}

fn load(mut merge: Merge) -> Loading {
    tokio::task::spawn_blocking(move || {
        let loaded = merge.next();
        (merge, loaded)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(loading: Loading) -> SegmentReader {
        let loading = Some(loading);
        SegmentReader { start: None, end: None, done: None, present: None, objects: None, loading }
    }

    #[tokio::test]
    async fn a_download_that_hangs_delays_no_other_segment() {
        let ended = tokio::spawn(std::future::pending());
        ended.abort();
        let mut readers = [reader(tokio::spawn(std::future::pending())), reader(ended)];
        let next = tokio::time::timeout(
            std::time::Duration::from_secs(30),
            next_of(&mut readers, &[0, 9]),
        );
        assert!(matches!(next.await, Ok(Some((1, Err(_))))));
    }
}
