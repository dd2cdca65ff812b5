//! The state that all connections share.

use std::sync::Arc;

use dynamo_config::access::AccessTable;
use dynamo_config::settings::Settings;
use dynamo_service::clock::Clock;
use dynamo_service::input::NodeHandle;
use dynamo_service::metrics::Protocol;
use dynamo_service::quota::Quota;
use dynamo_service::turns::Turns;
use dynamo_service::{Door, SharedLimit};
use dynamo_types::Replication;

use crate::key_counts::KeyCounts;
use crate::loaded_scripts::LoadedScripts;
use crate::metrics::{Closure, Metrics};
use crate::queues::Queues;
use crate::store::Store;

/// What a request may hold beside one value of the largest size: enough for an `MSET` or a
/// transaction of 10,000 values of 1 KiB.
const REQUEST_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) node: NodeHandle,
    /// N, until the node tells another.
    first_replication: Replication,
    pub(crate) tokens: AccessTable,
    pub(crate) door: Arc<Door>,
    pub(crate) store: Arc<Store>,
    pub(crate) queues: Arc<Queues>,
    /// The places of `redis.requests_max`.
    pub(crate) places: Quota,
    /// The right to make a plan of many steps.
    pub(crate) long_plans: Turns,
    pub(crate) scripts: LoadedScripts,
    pub(crate) key_counts: KeyCounts,
    pub(crate) metrics: Arc<Metrics>,
}

impl Shared {
    /// `first_id` must be random.
    pub(crate) fn new(
        node: NodeHandle,
        clock: Clock,
        replication: Replication,
        settings: &Settings,
        tokens: AccessTable,
        first_id: u128,
    ) -> Self {
        let door = Arc::new(Door::new(&node, Protocol::Redis, clock, settings.bytes_in_flight_max));
        let store =
            Arc::new(Store::new(node.clone(), clock, settings.timing.request_timeout, first_id));
        let places = Quota::shared(SharedLimit::new(settings.redis.requests_max));
        let metrics = Arc::new(Metrics::new(places.clone()));
        door.metrics().add_listener(metrics.clone());
        Self {
            settings: settings.clone(),
            node,
            first_replication: replication,
            tokens,
            queues: Queues::new(Arc::clone(&store), Arc::clone(&door), Arc::clone(&metrics)),
            key_counts: KeyCounts::new(Arc::clone(&store)),
            door,
            store,
            places,
            long_plans: Turns::new(1),
            scripts: LoadedScripts::default(),
            metrics,
        }
    }

    pub(crate) fn replication(&self) -> Replication {
        self.node.replication().unwrap_or(self.first_replication)
    }

    pub(crate) fn count_refused_connection(&self) {
        tracing::warn!("refusing a Redis client: the node has reached redis.connections_max");
        self.metrics.count_closure(Closure::Refused);
    }

    /// The largest request, and the largest transaction.
    pub(crate) fn request_bytes_max(&self) -> usize {
        REQUEST_BYTES_MAX + self.settings.limits.value_bytes_max
    }
}
