//! The configuration of a client.

use std::time::Duration;

use dynamo_transport::{Identity, Trust};

pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How to reach a cluster, and how long to try.
#[derive(Debug)]
pub struct ClientConfig {
    /// QUIC addresses of some nodes, `host:port`. One that answers is enough, because it names the
    /// others.
    pub seeds: Vec<String>,
    /// The client's certificate and key, issued by the cluster's authority.
    pub identity: Identity,
    /// The certificate of the cluster's authority.
    pub trust: Trust,
    /// How long connecting may take. Default: 5 seconds.
    pub connect_timeout: Duration,
    /// How long a request may take with all its attempts. Default: 5 seconds. Unless this is
    /// longer, an update such as an increment may give up on an unresponsive node earlier. With the
    /// default settings, it does so after about 2 seconds.
    pub timeout: Duration,
    /// How long one attempt may take before the client tries another coordinator. Default: 1
    /// second, which is well above the slowest answers of a healthy cluster and well below a
    /// person's patience.
    pub attempt_timeout: Duration,
    /// How many attempts at one request are allowed, the first included. Default: 4.
    pub attempts_max: u32,
    /// How many requests may be in flight at once. Further requests wait for their turn. Default:
    /// 1,024, because a node accepts about that many from one link, and each holds its value in
    /// memory. Requests that [wait for changes](crate::Changes::wait) do not count. Writes above 16 KiB
    /// also wait while 16 MiB of such writes are in flight.
    pub in_flight_max: usize,
    /// How often the client fetches members and partition table. Default: 10 seconds (Paper §6.4).
    pub refresh_interval: Duration,
}

impl ClientConfig {
    /// A configuration with the default limits.
    #[must_use]
    pub fn new(seeds: Vec<String>, identity: Identity, trust: Trust) -> Self {
        Self {
            seeds,
            identity,
            trust,
            connect_timeout: Duration::from_secs(5),
            timeout: DEFAULT_TIMEOUT,
            attempt_timeout: Duration::from_secs(1),
            attempts_max: 4,
            in_flight_max: 1024,
            refresh_interval: Duration::from_secs(10),
        }
    }
}
