//! The arguments of a benchmark.

use std::time::Duration;

use clap::{Args, ValueEnum};
use dynamo_client::{Bucket, Profile};

/// The bucket whose settings each run resets.
pub(crate) const OWN_BUCKET: &str = "bench";

/// `dynamo bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchArguments {
    /// The workload: a mix from the Yahoo Cloud Serving Benchmark (YCSB), or a single operation.
    #[arg(long, value_enum, default_value_t = Mix::A)]
    pub mix: Mix,
    /// The number of concurrent clients. With --rate, the maximum number of operations in progress.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub clients: u32,
    /// Starts this many operations per second, without waiting for answers (open loop).
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
    /// Uses HTTP instead of the native protocol, or HTTPS if the nodes serve it. Set DYNAMO_TOKEN to
    /// send a token, and SSL_CERT_FILE to trust other CAs in addition to the cluster's CA.
    #[arg(long)]
    pub http: bool,
    /// How many objects to load before the measurement.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub records: u64,
    /// The size of each value, in bytes.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(0..=16_777_216))]
    pub value_bytes: u32,
    /// How the operations are distributed over the objects.
    #[arg(long, value_enum, default_value_t = Distribution::Zipfian)]
    pub distribution: Distribution,
    /// How long to measure, such as 30s.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "10s")]
    pub duration: Duration,
    /// Stops after this many operations, even if --duration has not elapsed.
    #[arg(long)]
    pub operations: Option<u64>,
    /// How long to run before measuring.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "2s")]
    pub warm_up: Duration,
    /// The random seed. The same seed gives the same sequence of operations and keys.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The bucket to write to. A bucket that has keys or settings keeps its settings, except for any
    /// that --profile, --w, --r or --buffered specify. Only `bench`, with any prefix, is reset. In a
    /// linearizable bucket, each read-modify-write is a compare-and-set loop.
    #[arg(long, default_value = OWN_BUCKET, value_parser = bucket)]
    pub bucket: Bucket,
    /// The bucket's profile, by default `timestamp` for a new bucket. In a last-write-wins bucket, puts
    /// carry no context. Otherwise each put carries the last context seen for its key.
    #[arg(long, value_parser = profile)]
    pub profile: Option<Profile>,
    /// How many copies a put waits for. Overrides the profile's w.
    #[arg(long)]
    pub w: Option<u8>,
    /// How many replies a get waits for. Overrides the profile's r.
    #[arg(long)]
    pub r: Option<u8>,
    /// Acknowledges puts before all of their copies are synced to disk.
    #[arg(long)]
    pub buffered: bool,
    /// Skips loading the records, and uses those of an earlier run.
    #[arg(long)]
    pub no_load: bool,
    /// Reads the nodes' CPU time from these processes instead of from /metrics.
    #[arg(long, value_delimiter = ',')]
    pub pids: Vec<u32>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// The shares of the operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mix {
    /// Half reads, half updates.
    A,
    /// 95 % reads, 5 % updates.
    B,
    /// Reads only.
    C,
    /// 95 % reads, mostly of recent inserts, 5 % inserts.
    D,
    /// Half reads, half read-modify-writes.
    F,
    /// Puts only.
    Put,
    /// Gets only.
    Get,
}

/// How the operations are distributed over the objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// All objects are equally likely.
    Uniform,
    /// A few objects are very popular: Zipf's law with exponent 0.99, spread over the key space.
    Zipfian,
}

fn bucket(text: &str) -> Result<Bucket, dynamo_types::BucketError> {
    // The operations are those of objects, so a typed bucket is refused.
    if text.starts_with([':', '+']) {
        Bucket::parse(text.to_owned())
    } else {
        Bucket::new(text.to_owned())
    }
}

fn profile(text: &str) -> Result<Profile, String> {
    let known = || Profile::ALL.map(Profile::name).join(", ");
    Profile::from_name(text).ok_or_else(|| format!("one of {}", known()))
}
