//! Turns what the state machine has sampled of a bucket into JSON.

use dynamo_json::samples::Samples;
use dynamo_protocol::Node;
use dynamo_types::{Bucket, Instant};

pub(crate) fn of(_node: &Node, _bucket: &Bucket, _now: Instant) -> Samples {
    Samples::default()
}
