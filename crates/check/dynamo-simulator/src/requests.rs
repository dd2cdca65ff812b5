//! The parts of requests that all simulated clients build alike.

use bytes::Bytes;
use dynamo_messages::RequestExtras;
use dynamo_messages::feed::FeedSetting;
use dynamo_types::{Bucket, Key, ObjectName, Retention};
use dynamo_versioning::Content;

/// A retention that outlasts every run.
pub(crate) const DAY_MS: u64 = 86_400_000;

/// # Panics
/// If the key is empty or too long.
pub(crate) fn object(bucket: Bucket, key: impl Into<Bytes>) -> ObjectName {
    ObjectName { bucket, key: Key::new(key).expect("a short key") }
}

pub(crate) fn text(bytes: impl Into<Bytes>) -> Content {
    Content::Value { bytes: bytes.into(), content_type: "text/plain".into() }
}

/// The extras with which a bucket's settings enable its change feed.
pub(crate) fn feed_for(milliseconds: u64) -> RequestExtras {
    let retention = Retention::of_milliseconds(milliseconds).expect("a valid retention");
    let mut extras = RequestExtras::default();
    extras.feed = Some(FeedSetting::new(Some(retention)));
    extras
}
