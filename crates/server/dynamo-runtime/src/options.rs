//! Chooses the options of the state machine from a node's settings.

use std::sync::Arc;
use std::time::Duration;

use dynamo_config::settings::Settings;
use dynamo_datatypes::Interpreter;
use dynamo_protocol::{LongWorkSettings, NodeOptions};

use crate::runtime::InputQueue;
use crate::{collections, database};

/// The options of a node that a [`Runtime`](crate::Runtime) will run with this `queue`. Long work reserves
/// its results in the queue's memory budget. `has_seeds` says whether a seed is another node's address.
#[must_use]
pub fn node_options(
    settings: &Settings,
    queue: &InputQueue,
    has_seeds: bool,
    interpreter: Option<Arc<dyn Interpreter>>,
) -> NodeOptions {
    let memory = queue.handle.memory(settings.bytes_in_flight_max);
    let mut long_work = LongWorkSettings::default();
    long_work.memory = Some(Arc::new(memory.results.clone()));
    long_work.discard = collections::discard;

    let mut options = NodeOptions::default();
    options.count_copies_by_zone = settings.distinct_zones;
    options.expect_members_at_seeds = has_seeds;
    options.settling_period = Some(settings.settling_period);
    options.dial_time = Some(dial_time());
    options.record_cache_bytes = Some(database::record_cache_bytes(settings));
    options.collections = Some(collections::collection_settings(settings));
    options.collection_bytes_max =
        Some(settings.collection_bytes_max.max(settings.limits.value_bytes_max));
    options.repair_rates = Some(settings.repair_rates);
    options.recent_writes_bytes = Some(settings.recent_writes_bytes).filter(|bytes| *bytes > 0);
    options.backward_scans = true;
    options.share_between_tenants = true;
    options.long_work = Some(long_work);
    options.interpreter = interpreter;
    options
}

/// How long a running member may take to dial this node: one attempt may have just missed it, and the
/// member then waits for this node to dial first. The seeds are asked sooner.
fn dial_time() -> Duration {
    let limits = dynamo_transport::Limits::default();
    limits.handshake_timeout + limits.dial_patience
}
