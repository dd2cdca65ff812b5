//! The command line: every subcommand, argument and option. The doc comments are its help texts.

mod backups;
mod conditions;
mod imports;
mod indexes;
mod keys;
mod period;
mod typed;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::{PathBufValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use dynamo_bench::BenchArguments;
use dynamo_client::{
    Bucket, Degraded, Durability, FeedSetting, Key, Order, Profile, QuorumScope, Reconciliation,
    Replication,
};

pub use backups::{
    BackupArguments, BackupsArguments, PruneBackupsArguments, ReadArguments, RestoreArguments,
};
pub use conditions::ConditionArguments;
pub use dynamo_backup::{Location, S3Url};
pub use dynamo_import::Origin;
pub use imports::{
    ExportArguments, ImportArguments, SourceArguments, TableArguments, VerifyArguments,
};
pub use indexes::{FindArguments, IndexCommand};
pub use keys::{ChangesArguments, DeletePrefixArguments, KeyFormatArguments};
pub use period::Period;
pub(crate) use typed::score;
pub use typed::{
    HashCommand, MembersArguments, SetCommand, SortedSetCommand, TypedChange, TypedCommand,
    TypedTarget,
};

/// Reads and writes objects in a Dynamo cluster, and manages the cluster's membership.
#[derive(Debug, Parser)]
#[command(name = "dynamo", version, arg_required_else_help = true)]
pub struct Arguments {
    /// The client configuration file, with the cluster's addresses and the client's credentials.
    ///
    /// By default, dynamo uses the first of these files that exists: target/cluster/client/client.toml
    /// in the current directory or any parent (a local cluster started from the source tree),
    /// ~/.config/dynamo/client.toml, /etc/dynamo/client.toml.
    #[arg(long, short = 'c', value_name = "FILE", env = "DYNAMO_CONFIG", global = true)]
    #[arg(value_parser = path())]
    pub config: Option<PathBuf>,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes a value.
    ///
    /// Existing versions remain as siblings, unless you pass --replace or --context. The command prints
    /// the number of stored copies and a context, which a later put can pass to replace this version.
    /// In a typed bucket (its name begins with @), the key's value is replaced with a string. In a
    /// linearizable bucket (its name begins with : or @:), the value is replaced and the new version is
    /// printed.
    Put(PutArguments),
    /// Prints an object's value.
    ///
    /// If the object has siblings, all of them are printed and the exit code is 3. Siblings are printed
    /// as text on a terminal, and as JSON otherwise. If the key has no value, the exit code is 4. A
    /// set, hash or sorted set is printed with one entry per line.
    Get(GetArguments),
    /// Extends an object's TTL without sending its value again.
    ///
    /// Renewing never shortens the TTL, and a concurrent put or delete always wins. The exit code is 3
    /// if the object has siblings, and 4 if the key has no value.
    Renew(RenewArguments),
    /// Deletes an object.
    ///
    /// Deletes all current versions, or only the versions that --context covers.
    Delete(DeleteArguments),
    /// Deletes all keys that begin with a prefix, after asking for confirmation.
    ///
    /// Stop all writes to these keys first. The command fails if any key with the prefix has a value
    /// afterwards. It is safe to run an interrupted deletion again.
    DeletePrefix(DeletePrefixArguments),
    /// Writes several keys of one group atomically, and prints the ETag of each put.
    ///
    /// The file is the body of `POST /v1/commit/{bucket}`, with up to 32 puts, deletes and checks, as in
    /// `{"operations": [{"op": "delete", "key": "acme/offer", "only_if": "present"}]}`. All keys must be
    /// equal up to their first `/`. If any condition fails, nothing is written and the exit code is 7.
    Commit(CommitOperationsArguments),
    /// Changes counters, sets, hashes and sorted sets.
    #[command(flatten)]
    Typed(TypedCommand),
    /// Prints the keys of a bucket, in ring (hash) order or sorted with --order.
    List(ListArguments),
    /// Finds objects by the fields of an index, and prints each key with its value.
    ///
    /// A value such as 18 or true matches only that JSON number or boolean. To find the string, put it in double
    /// quotes, as in '"18"'. An object with siblings takes one line for each.
    Find(FindArguments),
    /// Creates, drops and lists secondary indexes.
    #[command(subcommand)]
    Index(IndexCommand),
    /// Prints the keys of a bucket that have changed since a cursor.
    ///
    /// Every changed key is printed at least once, in no particular order. If the change feed cannot
    /// guarantee this, for example because the cursor is older than its retention, the exit code is 8.
    Changes(ChangesArguments),
    /// Shows or changes bucket settings.
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Shows the cluster's members. Subcommands check its health and change its membership.
    Cluster(ClusterArguments),
    /// Shows the partition transfers that are in progress between nodes.
    Transfers(TransfersArguments),
    /// Shows how many partitions each node holds. With --json, lists the replicas of each partition.
    Ring(JsonArguments),
    /// Shows which versions each replica of an object holds, and which replicas are stale.
    Explain(ExplainArguments),
    /// Shows the busiest clients and buckets, and the hottest, largest and most conflicted keys.
    ///
    /// The figures come from recent client requests at all nodes, so a key that no client uses does not appear.
    Top(ActivityArguments),
    /// Shows the most recent failed, rejected and slow requests at all nodes.
    ///
    /// A request is slow if it takes at least the node's log.slow_threshold, which is 100 ms by default.
    Slowlog(ActivityArguments),
    /// Imports an export file, CSV, JSON, another database's dump or a Redis database into a bucket.
    ///
    /// Each key in the source is set to exactly the source's values, and other keys are unchanged. Keys
    /// that already match are skipped, so you can safely rerun an interrupted import.
    Import(ImportArguments),
    /// Prints a bucket as newline-delimited JSON, which `dynamo import` reads.
    Export(ExportArguments),
    /// Checks that every node returns exactly the values in a file.
    Verify(VerifyArguments),
    /// Backs up all buckets, with their settings, siblings and expiry times, to a directory or S3.
    ///
    /// The cluster keeps serving requests, so a backup is not a point-in-time snapshot: each key is
    /// saved as it was when it was read. Run the same command again to resume an interrupted backup.
    Backup(BackupArguments),
    /// Lists the backups in a directory or S3, without connecting to a cluster.
    ///
    /// A backup is shown as damaged if a file is missing or has the wrong size. Use `restore --check`
    /// to verify the checksums too.
    Backups(BackupsArguments),
    /// Removes expired backups from an incremental series, without connecting to a cluster.
    ///
    /// It follows the same rules as `backup --keep`.
    PruneBackups(PruneBackupsArguments),
    /// Restores a backup into this cluster, which may have different nodes and a different N.
    ///
    /// Each key in the backup gets exactly the saved values, and other keys are left unchanged. An
    /// unfinished or damaged backup is rejected before anything is written; in S3, corrupt contents
    /// are found that early only with --check-first. It is safe to run an interrupted restore again.
    Restore(RestoreArguments),
    /// Runs a benchmark against the cluster.
    Bench(BenchArguments),
    /// Prints a shell completion script.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Writes the man pages for dynamo and each of its subcommands.
    Man {
        /// The output directory. It is created if it does not exist.
        #[arg(long, value_name = "DIRECTORY", value_parser = path())]
        dir: PathBuf,
    },
}

/// An object.
#[derive(Debug, Args)]
pub struct ObjectArguments {
    /// The bucket. Its name may have the prefixes @ (typed), : (linearizable) and + (grouped), in this order.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The key.
    pub key: String,
    /// Decodes KEY from base64, for keys that are not text.
    #[arg(long)]
    pub key_base64: bool,
}

/// Options of a request.
#[derive(Debug, Args)]
pub struct RequestArguments {
    /// Counts only the key's own replicas towards the quorum, and no fallback nodes.
    #[arg(long)]
    pub strict: bool,
    /// Overrides the bucket's quorum scope: `local` waits for replicas in the zone that client.toml
    /// specifies, and `any` for replicas in any zone.
    #[arg(long, value_parser = one_of(["any", "local"], QuorumScope::from_name), conflicts_with = "strict")]
    pub quorum: Option<QuorumScope>,
    /// The total timeout, including the time to connect, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo put`.
#[derive(Debug, Args)]
pub struct PutArguments {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// The value: literal text, `@FILE` to read a file, or `-` to read stdin.
    #[arg(default_value = "-", allow_hyphen_values = true)]
    pub value: String,
    /// Reads the object first, and replaces every version found.
    #[arg(long, conflicts_with = "context")]
    pub replace: bool,
    /// Replaces the versions that this context covers. `dynamo get --json` and `dynamo put` print
    /// contexts. Can be repeated.
    #[arg(long)]
    pub context: Vec<String>,
    /// The media type of the value.
    #[arg(long, default_value = "application/octet-stream")]
    pub content_type: String,
    /// The value's TTL, such as 90s or 30days. Overrides the bucket's expiry.
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub expiry: Option<Duration>,
    /// The value's expiry time in UTC, such as 2030-01-31T12:00:00Z, or `never`.
    #[arg(long, value_name = "TIME", value_parser = dynamo_json::parse_expires_at, conflicts_with = "expiry")]
    pub expires_at: Option<dynamo_client::Expiry>,
    /// How many copies must be stored before the write is acknowledged. Overrides the bucket's w.
    #[arg(long, short = 'w')]
    pub w: Option<u8>,
    /// The condition, if any.
    #[command(flatten)]
    pub condition: ConditionArguments,
    /// Options of the request.
    #[command(flatten)]
    pub request: RequestArguments,
}

/// `dynamo get`.
#[derive(Debug, Args)]
pub struct GetArguments {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// How many replicas must answer. Overrides the bucket's r.
    #[arg(long, short = 'r')]
    pub r: Option<u8>,
    /// Prints a single value byte for byte, even on a terminal.
    #[arg(long, conflicts_with = "json")]
    pub raw: bool,
    /// Options of the request.
    #[command(flatten)]
    pub request: RequestArguments,
}

/// `dynamo renew`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("until").required(true)))]
pub struct RenewArguments {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// Extends the TTL to at least this long from now, such as 90s or 30days.
    #[arg(long, group = "until", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub expiry: Option<Duration>,
    /// Postpones the expiry to at least this time in UTC, such as 2030-01-31T12:00:00Z, or `never`.
    #[arg(long, group = "until", value_name = "TIME", value_parser = dynamo_json::parse_expires_at)]
    pub expires_at: Option<dynamo_client::Expiry>,
    /// How many copies must be stored before the write is acknowledged. Overrides the bucket's w.
    #[arg(long, short = 'w')]
    pub w: Option<u8>,
    /// The condition, if any.
    #[command(flatten)]
    pub condition: ConditionArguments,
    /// Options of the request.
    #[command(flatten)]
    pub request: RequestArguments,
}

/// `dynamo delete`.
#[derive(Debug, Args)]
pub struct DeleteArguments {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// Deletes the versions that this context covers. `dynamo get --json` and `dynamo put` print
    /// contexts. Can be repeated.
    #[arg(long)]
    pub context: Vec<String>,
    /// How many copies must be stored before the write is acknowledged. Overrides the bucket's w.
    #[arg(long, short = 'w')]
    pub w: Option<u8>,
    /// The condition, if any.
    #[command(flatten)]
    pub condition: ConditionArguments,
    /// Options of the request.
    #[command(flatten)]
    pub request: RequestArguments,
}

/// `dynamo commit`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct CommitOperationsArguments {
    /// The bucket. Its name must begin with `:+`.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The JSON file with the operations, or `-` to read stdin.
    #[arg(value_parser = PathBufValueParser::new().try_map(dynamo_text::local_path_or_stream))]
    pub file: PathBuf,
    /// The total timeout, including the time to connect, such as 500ms or 3s.
    #[arg(long, value_parser = humantime::parse_duration)]
    pub timeout: Option<Duration>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo list`.
#[derive(Debug, Args)]
pub struct ListArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// Prints only keys that begin with this text.
    #[arg(long, default_value = "")]
    pub prefix: String,
    /// Sorts the keys by their bytes, so `10` comes before `9` in ascending order.
    #[arg(long, value_parser = keys::order())]
    pub order: Option<Order>,
    /// The inclusive lower bound, in both orders.
    #[arg(long, value_name = "KEY", requires = "order", value_parser = keys::bound)]
    pub from: Option<Key>,
    /// The exclusive upper bound, in both orders.
    #[arg(long, value_name = "KEY", requires = "order", value_parser = keys::bound)]
    pub below: Option<Key>,
    /// Starts after this key, in the order of the listing.
    #[arg(long, value_name = "KEY")]
    pub after: Option<String>,
    /// Prints at most this many keys.
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<usize>,
    /// How to print keys.
    #[command(flatten)]
    pub format: KeyFormatArguments,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
}

/// `dynamo bucket`.
#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Shows a bucket's settings.
    Show {
        /// The bucket.
        #[arg(value_parser = bucket)]
        bucket: Bucket,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Changes a bucket's settings. Settings that you do not specify are unchanged.
    Set(BucketSetArguments),
    /// Predicts the effect of each combination of r, w, quorum and durability, and recommends settings
    /// that meet the bucket's SLA.
    ///
    /// The predictions are based on the bucket's requests in the last few minutes. The command changes
    /// nothing. It recommends weakening a guarantee only if the SLA requires it, and then reports which
    /// guarantee is affected. It fails if no combination meets the SLA, or if there are too few
    /// measurements.
    Advise {
        /// The bucket, which must have an SLA.
        #[arg(value_parser = bucket)]
        bucket: Bucket,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Lists the buckets that have their own settings. With --all, lists every bucket.
    List(BucketListArguments),
    /// Deletes all objects in a bucket, and the bucket's settings and indexes.
    ///
    /// Stop all writes to the bucket first. The command fails if any key has a value afterwards.
    Delete(BucketDeleteArguments),
}

/// `dynamo bucket list`.
#[derive(Debug, Args)]
pub struct BucketListArguments {
    /// Lists every bucket that holds data or has settings, with its key count and size in bytes.
    #[arg(long)]
    pub all: bool,
    /// How many replicas of each partition must answer. The default is a majority.
    #[arg(long, short = 'r', requires = "all")]
    pub r: Option<u8>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo bucket delete`.
#[derive(Debug, Args)]
pub struct BucketDeleteArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// How many replicas of each partition must list their keys. With fewer than the default, some keys
    /// may not be deleted. The default is all replicas if w is 1, or if the bucket uses local quorums
    /// or serves degraded requests.
    #[arg(long, short = 'r', value_parser = clap::value_parser!(u8).range(1..))]
    pub r: Option<u8>,
    /// How many replicas must store each delete. Overrides the bucket's w.
    #[arg(long, short = 'w', value_parser = clap::value_parser!(u8).range(1..))]
    pub w: Option<u8>,
    /// Skips the confirmation prompt.
    #[arg(long)]
    pub yes: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo bucket set`.
#[derive(Debug, Args)]
pub struct BucketSetArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// A preset for a usage pattern. It resets every setting that this command does not specify, except
    /// the SLA and the change feed.
    #[arg(long, value_parser = one_of(Profile::ALL.map(Profile::name), Profile::from_name))]
    pub profile: Option<Profile>,
    /// How a get handles concurrent versions: it returns all of them, or only the last one written.
    #[arg(long, value_parser = one_of(["siblings", "last-write-wins"], Reconciliation::from_name))]
    pub reconciliation: Option<Reconciliation>,
    /// How many replicas must answer a get.
    #[arg(long, short = 'r')]
    pub r: Option<u8>,
    /// How many copies must be stored before a put is acknowledged.
    #[arg(long, short = 'w')]
    pub w: Option<u8>,
    /// Whether the w copies of a put must be synced to disk, or may still be buffered in memory.
    #[arg(long, value_parser = one_of(["synced", "buffered"], Durability::from_name))]
    pub durability: Option<Durability>,
    /// The TTL of new versions, in seconds. 0 disables expiry.
    #[arg(long, value_name = "SECONDS")]
    pub expiry_seconds: Option<u64>,
    /// Whether a request waits for any r or w replicas, or for a majority of those in its own zone.
    #[arg(long, value_parser = one_of(["any", "local"], QuorumScope::from_name))]
    pub quorum: Option<QuorumScope>,
    /// Whether a request that cannot reach its quorum fails, or completes with the reachable nodes.
    #[arg(long, value_parser = one_of(["refuse", "serve"], Degraded::from_name))]
    pub degraded: Option<Degraded>,
    /// The percentage of gets and writes that must meet the SLA's latency target, such as 99.9.
    #[arg(long, value_name = "PERCENT", allow_negative_numbers = true)]
    pub sla_percentile: Option<f64>,
    /// The SLA's latency target: the time within which those requests must succeed, such as 300 or 0.5.
    #[arg(long, value_name = "MILLISECONDS", allow_negative_numbers = true)]
    pub sla_within_ms: Option<f64>,
    /// Removes the SLA, and stops measuring the bucket's requests.
    #[arg(long, conflicts_with_all = ["sla_percentile", "sla_within_ms"])]
    pub no_sla: bool,
    /// The retention of the bucket's change feed, which `dynamo changes` reads, in seconds. 0 disables
    /// the feed.
    #[arg(long, value_name = "SECONDS", value_parser = keys::feed_setting)]
    pub changes_seconds: Option<FeedSetting>,
}

/// The options of a command that has only --json.
#[derive(Debug, Args)]
pub struct JsonArguments {
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo cluster`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ClusterArguments {
    /// What to do; without it, the members are shown.
    #[command(subcommand)]
    pub command: Option<ClusterCommand>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// What to do with the members.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Reports the cluster's problems, one per line, each with a command that helps to fix it.
    ///
    /// The exit code is 0 if there are no problems, 5 if the problems do not affect clients, and 6 if
    /// they do.
    Health(JsonArguments),
    /// Waits until it is safe to stop the next node in a rolling restart.
    ///
    /// It is safe when all members are up and connected, they have received the writes that they
    /// missed, and no partition transfer is in progress.
    Wait(WaitArguments),
    /// Shows which data a membership change would move, without applying the change.
    ///
    /// If no change is specified, it shows the remaining work of earlier changes, or how the layout
    /// could be improved.
    Plan(PlanArguments),
    /// Plans a membership change, asks for confirmation, and applies it.
    Commit(CommitArguments),
    /// Cancels the transfers that can still be cancelled.
    Cancel(JsonArguments),
    /// Recovers partitions after a majority of their replicas have lost their disks or failed
    /// permanently.
    Force(ForceArguments),
    /// Permanently revokes the certificate of a client or a removed node, after asking for
    /// confirmation.
    ///
    /// All members close the holder's connections, and reject every certificate with the same key,
    /// including renewed certificates.
    Revoke(RevokeArguments),
    /// Lists the revoked certificates.
    Revocations(JsonArguments),
}

/// `dynamo cluster revoke`.
#[derive(Debug, Args)]
pub struct RevokeArguments {
    /// The certificate file, such as cluster/shop/certificate.pem.
    #[arg(value_parser = path())]
    pub certificate: PathBuf,
    /// Skips the confirmation prompt.
    #[arg(long)]
    pub yes: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// Membership changes. A node is specified by its name or id, and every option can be repeated.
#[derive(Debug, Args, Clone)]
pub struct ChangeArguments {
    /// Assigns this node its share of the data. The node must be running, so that `dynamo cluster`
    /// shows it as joining.
    #[arg(long, value_name = "NODE")]
    pub join: Vec<String>,
    /// Moves this node's data to the other nodes, and then removes the node.
    #[arg(long, value_name = "NODE")]
    pub leave: Vec<String>,
    /// Removes this node immediately, and abandons its data. Use it for a node that has failed
    /// permanently.
    #[arg(long, value_name = "NODE")]
    pub remove: Vec<String>,
    /// Joins NEW and makes OLD leave. If OLD is down, it is removed immediately.
    #[arg(long, value_name = "OLD=NEW", value_parser = pair)]
    pub replace: Vec<(String, String)>,
    /// Sets a node's capacity relative to the other nodes. The minimum is 1.
    #[arg(long, value_name = "NODE=WEIGHT", value_parser = weight)]
    pub weight: Vec<(String, u32)>,
    /// Sets a node's failure zone.
    #[arg(long, value_name = "NODE=ZONE", value_parser = pair)]
    pub zone: Vec<(String, String)>,
    /// Changes N, the number of copies of each key. The r and w of buckets keep their meaning.
    #[arg(long, value_name = "N", value_parser = replication)]
    pub replication: Option<Replication>,
}

/// `dynamo cluster wait`.
#[derive(Debug, Args)]
pub struct WaitArguments {
    /// How long to wait before failing.
    #[arg(long, default_value = "10min", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dynamo cluster plan`.
#[derive(Debug, Args)]
pub struct PlanArguments {
    /// What would change.
    #[command(flatten)]
    pub change: ChangeArguments,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo cluster commit`.
#[derive(Debug, Args)]
pub struct CommitArguments {
    /// What changes.
    #[command(flatten)]
    pub change: ChangeArguments,
    /// Commits without a confirmation prompt, but only if the plan is unchanged since `dynamo cluster
    /// plan` printed this id. Pass the same change options again.
    #[arg(long, value_name = "ID", value_parser = plan_id)]
    pub plan: Option<u128>,
    /// Skips the confirmation prompt.
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo cluster force`.
#[derive(Debug, Args)]
pub struct ForceArguments {
    /// The permanently failed nodes to force-remove. Writes that only these nodes acknowledged are lost
    /// unless they return. Omit this option if the nodes are running again, but most replicas of a
    /// partition have lost their disks.
    #[arg(long, value_name = "NODE", num_args = 1..)]
    pub given_up: Vec<String>,
    /// Also changes N, the number of copies of each key, for example if fewer than N nodes remain.
    #[arg(long, value_name = "N", value_parser = replication)]
    pub replication: Option<Replication>,
    /// Skips the confirmation prompt.
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo transfers`.
#[derive(Debug, Args)]
pub struct TransfersArguments {
    /// Queries this node, by name or id, and also shows its leftover data from partitions that it no
    /// longer owns.
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Shows progress until a majority of the members reports that all transfers are done.
    #[arg(long, short = 'w')]
    pub watch: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo top` and `dynamo slowlog`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ActivityArguments {
    /// The most rows in each table. Nodes report up to 50 keys for a table, and 128 rows for other tables.
    #[arg(long, default_value = "10")]
    pub limit: std::num::NonZeroUsize,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// `dynamo explain`.
#[derive(Debug, Args)]
pub struct ExplainArguments {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

/// Accepts these names, which help and completions show.
fn one_of<T: Clone + Send + Sync + 'static, const N: usize>(
    names: [&'static str; N],
    from_name: fn(&str) -> Option<T>,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(names)
        .map(move |name| from_name(&name).expect("only these names are let through"))
}

fn replication(text: &str) -> Result<Replication, String> {
    let n = text.parse().ok().and_then(|n| Replication::new(n).ok());
    n.ok_or_else(|| format!("give a number from 1 to {}", Replication::MAX))
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((first, second)) if !first.is_empty() && !second.is_empty() => {
            Ok((first.to_owned(), second.to_owned()))
        }
        _ => Err("needs two names with `=` between them".to_owned()),
    }
}

fn weight(text: &str) -> Result<(String, u32), String> {
    let (node, weight) = pair(text)?;
    match weight.parse() {
        Ok(weight) if weight >= 1 => Ok((node, weight)),
        _ => Err("a weight is a whole number, at least 1".to_owned()),
    }
}

fn plan_id(text: &str) -> Result<u128, &'static str> {
    dynamo_json::parse_plan_id(text).ok_or("a plan's id is 32 hexadecimal digits")
}

fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(dynamo_text::local_path)
}

fn bucket(text: &str) -> Result<Bucket, dynamo_types::BucketError> {
    Bucket::parse(text.to_owned())
}

impl Command {
    /// The value of `--timeout`, if the command is a single request and has one.
    pub(crate) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::Commit(arguments) => arguments.timeout.as_mut(),
            _ => self.single_request()?.1.timeout.as_mut(),
        }
    }

    /// The bucket and the options, if the command is a single request for one key.
    pub(crate) fn single_request(&mut self) -> Option<(&Bucket, &mut RequestArguments)> {
        match self {
            Self::Typed(command) => {
                let TypedTarget { object, request, .. } = command.target_mut();
                Some((&object.bucket, request))
            }
            Self::Put(PutArguments { object, request, .. })
            | Self::Get(GetArguments { object, request, .. })
            | Self::Renew(RenewArguments { object, request, .. })
            | Self::Delete(DeleteArguments { object, request, .. }) => {
                Some((&object.bucket, request))
            }
            _ => None,
        }
    }

    /// The value of `--timeout`, if the command makes many requests and has one.
    pub(crate) fn timeout_of_each_request(&self) -> Option<Duration> {
        let (Self::List(ListArguments { read: ReadArguments { timeout, .. }, .. })
        | Self::Find(FindArguments { read: ReadArguments { timeout, .. }, .. })
        | Self::Export(ExportArguments { read: ReadArguments { timeout, .. }, .. })
        | Self::Backup(BackupArguments { read: ReadArguments { timeout, .. }, .. })
        | Self::Restore(RestoreArguments { timeout, .. })) = self
        else {
            return None;
        };
        *timeout
    }

    /// Whether the command keeps many objects under way at once.
    pub(crate) fn is_bulk(&self) -> bool {
        matches!(
            self,
            Self::DeletePrefix(_)
                | Self::Import(_)
                | Self::Export(_)
                | Self::Verify(_)
                | Self::Backup(_)
                | Self::Restore(_)
        )
    }
}

impl ObjectArguments {
    /// The key as typed or decoded.
    ///
    /// # Errors
    /// The text is not base64, or the key is empty or too long.
    pub fn key(&self) -> anyhow::Result<Key> {
        decode_key(&self.key, self.key_base64, "key")
    }
}

/// Decodes an argument that --key-base64 applies to. Errors call it `what`.
fn decode_key(text: &str, is_base64: bool, what: &str) -> anyhow::Result<Key> {
    use base64::Engine as _;
    let bytes = if is_base64 {
        base64::engine::general_purpose::STANDARD
            .decode(text)
            .with_context(|| format!("the {what} is not standard base64"))?
    } else {
        text.as_bytes().to_vec()
    };
    Ok(Key::new(bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    fn cluster(arguments: &[&str]) -> Result<ClusterArguments, clap::Error> {
        let typed = ["dynamo", "cluster"].iter().chain(arguments);
        let Command::Cluster(cluster) = Arguments::try_parse_from(typed)?.command else {
            panic!("a command about the cluster was typed")
        };
        Ok(cluster)
    }

    #[test]
    fn the_members_are_shown_without_a_command() {
        let cluster = cluster(&["--json"]).unwrap();
        assert!(cluster.command.is_none() && cluster.json);
    }

    #[test]
    fn changes_repeat_and_what_they_need_is_checked() {
        let arguments =
            ["commit", "--join", "a", "--join", "b", "--replace", "c=d", "--weight", "a=2"];
        let Some(ClusterCommand::Commit(commit)) = cluster(&arguments).unwrap().command else {
            panic!("a commit was typed")
        };
        assert_eq!(commit.change.join, ["a", "b"]);
        assert_eq!(commit.change.replace, [("c".to_owned(), "d".to_owned())]);
        assert_eq!(commit.change.weight, [("a".to_owned(), 2)]);
        for wrong in [
            &["plan", "--replace", "c"][..],
            &["plan", "--replace", "=d"],
            &["plan", "--weight", "a=0"],
            &["plan", "--zone", "a="],
            &["commit", "--plan", "beef"],
            &["commit", "--plan", "+feed00000000000000000000000beef"],
            &["force", "--given-up"],
            &["--json", "plan"],
        ] {
            assert!(cluster(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_value_may_begin_with_a_hyphen() {
        let arguments = Arguments::try_parse_from(["dynamo", "put", "b", "k", "-5"]).unwrap();
        let Command::Put(put) = arguments.command else { panic!("a put was typed") };
        assert_eq!(put.value, "-5");
    }
}
