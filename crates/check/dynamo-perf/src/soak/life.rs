//! The lives of a cluster, and the settings of its nodes.
//!
//! The shortened periods make a minute stand for two minutes to ten hours. Probes and clock readings
//! keep their periods. The caches and the write buffer are small, so that plateaus come early.

pub(super) const MEBIBYTE: u64 = 1 << 20;

/// A steady load, under which the live data does not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Life {
    /// A few keys, and then no requests.
    Idle,
    /// One small put for each checkpoint.
    Trickle,
    /// New keys that expire.
    Sessions,
    /// Gets and puts of a few keys.
    Overwrites,
    /// New large values, and deletes of the oldest.
    Large,
    /// Large sets whose members change.
    Collections,
    /// Overwrites, while one node is stopped or killed again and again.
    Restarts,
    /// Every kind of request, while one node is now and then killed, paused or wiped.
    Mixed,
}

impl Life {
    /// Steps of the load in a second. At pace 1, two cores carry all lives with unoptimised programs.
    pub(super) fn steps_per_second(self, pace: u32) -> u32 {
        pace * match self {
            Self::Idle => 0,
            Self::Mixed => 1,
            Self::Trickle => 20,
            Self::Sessions | Self::Overwrites => 8,
            Self::Large | Self::Collections | Self::Restarts => 4,
        }
    }

    pub(super) fn has_expiry(self) -> bool {
        matches!(self, Self::Sessions | Self::Mixed)
    }

    /// The smallest write buffer brings plateaus early. The trickle has a larger one, because
    /// frequent flushes would hide whatever piles up between two of them.
    pub(super) fn write_buffer_bytes(self) -> u64 {
        if self == Self::Trickle { 16 * MEBIBYTE } else { MEBIBYTE }
    }

    /// The nodes' settings as variables: a release that lacks a setting then only warns.
    pub(super) fn environment(self, pace: u32) -> Vec<(&'static str, String)> {
        let period = |milliseconds: u32| format!("{}ms", milliseconds / pace);
        let background = period(if self == Self::Idle { 100 } else { 500 });
        vec![
            (
                "DYNAMO_TIMING_CHECKPOINT_INTERVAL",
                period(if self == Self::Trickle { 10 } else { 100 }),
            ),
            ("DYNAMO_TIMING_ANTI_ENTROPY_INTERVAL", background.clone()),
            ("DYNAMO_TIMING_SCRUB_INTERVAL", background.clone()),
            ("DYNAMO_TIMING_SETTLING_PERIOD", background.clone()),
            ("DYNAMO_TIMING_GOSSIP_PERIOD", background),
            ("DYNAMO_TIMING_RETRY_WINDOW", "1s".to_owned()),
            // A stall of a busy machine must not fail a request.
            ("DYNAMO_TIMING_REQUEST_TIMEOUT", "20s".to_owned()),
            ("DYNAMO_TIMING_SUSPICION_MIN", "20s".to_owned()),
            ("DYNAMO_QUIC_IDLE_TIMEOUT", "20s".to_owned()),
            ("DYNAMO_STORAGE_WRITE_BUFFER_BYTES", self.write_buffer_bytes().to_string()),
            ("DYNAMO_STORAGE_CACHE_BYTES", (2 * MEBIBYTE).to_string()),
            ("DYNAMO_REDIS_ADDRESS", "127.0.0.1:0".to_owned()),
            ("DYNAMO_LIMITS_RETRIES_REMEMBERED_MAX", "200".to_owned()),
        ]
    }
}
