//! The arguments of a benchmark.

use std::time::Duration;

use clap::{Args, ValueEnum};
use dynamo_client::{Bucket, Profile};

/// The bucket whose settings each run resets.
pub(crate) const OWN_BUCKET: &str = "bench";

/// `dynamo bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchArguments {
    /// The operations: a mix of the Yahoo Cloud Serving Benchmark, or one operation only.
    #[arg(long, value_enum, default_value_t = Mix::A)]
    pub mix: Mix,
    /// Concurrent callers; with --rate, the most operations under way at once.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub clients: u32,
    /// Starts this many operations per second, without waiting for answers (open loop).
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
    /// Speaks HTTP instead of the native protocol, or HTTPS if the nodes serve that. The variable
    /// DYNAMO_TOKEN gives a token, and SSL_CERT_FILE authorities besides that of the cluster.
    #[arg(long)]
    pub http: bool,
    /// Objects that exist before the measurement.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub records: u64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(0..=16_777_216))]
    pub value_bytes: u32,
    /// How the operations are distributed over the objects.
    #[arg(long, value_enum, default_value_t = Distribution::Zipfian)]
    pub distribution: Distribution,
    /// How long to measure, such as 30s.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "10s")]
    pub duration: Duration,
    /// Ends after this many operations, if that is earlier.
    #[arg(long)]
    pub operations: Option<u64>,
    /// How long to run before measuring.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "2s")]
    pub warm_up: Duration,
    /// Repeats the same sequence of choices.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The bucket to write into. One that has keys or settings keeps its settings, apart from those that
    /// the next four options name; only `bench` and `:bench` are reset. In a linearizable bucket, each
    /// read-modify-write is a compare-and-set loop.
    #[arg(long, default_value = OWN_BUCKET, value_parser = bucket)]
    pub bucket: Bucket,
    /// The bucket's profile; `timestamp` for a new bucket. Where the last write wins, puts carry no
    /// context; else each carries the last one that was seen for its key.
    #[arg(long, value_parser = profile)]
    pub profile: Option<Profile>,
    /// Copies that a put waits for, instead of the profile's.
    #[arg(long)]
    pub w: Option<u8>,
    /// Replies that a get waits for, instead of the profile's.
    #[arg(long)]
    pub r: Option<u8>,
    /// Puts are answered before they are on disk everywhere.
    #[arg(long)]
    pub buffered: bool,
    /// Does not write the records first: they are there from an earlier run.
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
    /// All equally often.
    Uniform,
    /// A few very often: Zipf's law with exponent 0.99, spread over the key space.
    Zipfian,
}

fn bucket(text: &str) -> Result<Bucket, dynamo_types::BucketError> {
    // The operations are those of objects, so a typed bucket is refused.
    if text.starts_with(':') {
        Bucket::parse(text.to_owned())
    } else {
        Bucket::new(text.to_owned())
    }
}

fn profile(text: &str) -> Result<Profile, String> {
    let known = || Profile::ALL.map(Profile::name).join(", ");
    Profile::from_name(text).ok_or_else(|| format!("one of {}", known()))
}
