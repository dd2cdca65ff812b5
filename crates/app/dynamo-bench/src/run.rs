//! A whole benchmark: prepare the bucket, write the records, warm up, measure.

use std::pin::Pin;
use std::sync::Mutex;

use dynamo_client::{
    BucketSettings, Client, ClientConfig, ConnectError, DescribeError, Durability, ListError,
    Profile, Reconciliation, Replication, SettingsError,
};
use thiserror::Error;
use tokio::time::sleep_until;

use crate::arguments::{BenchArguments, OWN_BUCKET};
use crate::clock;
use crate::http::{HttpAccess, HttpTarget};
use crate::measurement::{record_operations, write_records};
use crate::process_cpu::{self, CpuSource};
use crate::report::Report;
use crate::target::{Protocol, Target};
use crate::workload::Workload;

/// Why a benchmark could not run.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BenchError {
    /// The client cannot connect to the cluster.
    #[error("cannot connect")]
    Connect(#[from] ConnectError),
    /// The cluster does not report its members, or the bucket's settings.
    #[error("cannot ask for the members and the bucket")]
    Describe(#[from] DescribeError),
    /// The cluster does not say whether the bucket has keys.
    #[error("cannot find out whether the bucket is in use")]
    List(#[source] ListError),
    /// The bucket cannot be set up.
    #[error("cannot set up the bucket")]
    Settings(#[from] SettingsError),
    /// The authorities for HTTPS cannot be used.
    #[error("cannot read the authorities for HTTPS")]
    Authorities(#[from] dynamo_tls::CertificateError),
    /// No header can carry the token.
    #[error("the token has characters that no header can carry")]
    Token,
    /// The records cannot be written.
    #[error("cannot write the records: {kind}")]
    Records {
        /// The kind of the first error.
        kind: String,
    },
}

/// Runs a benchmark on the current runtime.
///
/// # Errors
/// If the benchmark cannot begin. Errors during the measurement are counted in the report.
pub async fn run(arguments: BenchArguments, config: ClientConfig) -> Result<Report, BenchError> {
    run_with_access(arguments, config, HttpAccess::default()).await
}

/// Like [`run`], also for nodes that serve HTTPS or demand a token.
///
/// # Errors
/// As [`run`].
pub async fn run_with_access(
    arguments: BenchArguments,
    config: ClientConfig,
    access: HttpAccess,
) -> Result<Report, BenchError> {
    compiled_here(arguments, config, access).await
}

/// The body of an `async fn` is compiled in the crate that awaits it. The box keeps the load generator in
/// this crate, so that it is fast in an unoptimised caller too.
fn compiled_here(
    arguments: BenchArguments,
    config: ClientConfig,
    access: HttpAccess,
) -> Pin<Box<dyn Future<Output = Result<Report, BenchError>> + Send>> {
    Box::pin(connect_and_measure(arguments, config, access))
}

async fn connect_and_measure(
    arguments: BenchArguments,
    mut config: ClientConfig,
    access: HttpAccess,
) -> Result<Report, BenchError> {
    config.in_flight_max = config.in_flight_max.max(arguments.clients as usize);
    let client = Client::connect(config).await?;
    let view = client.cluster().await?;
    let http_addresses: Vec<String> = view
        .members
        .iter()
        .filter(|member| member.state != "removed")
        .filter(|member| member.reachable || member.node == view.answered_by)
        .map(|member| member.http_address.clone())
        .collect();
    let settings = prepare_bucket(&client, &arguments, view.replication).await?;

    let http = HttpTarget::discover(http_addresses, access).await;
    let protocol = if arguments.http {
        Protocol::Http(http.clone(), Mutex::default())
    } else {
        Protocol::Native(client, Mutex::default())
    };
    let with_contexts =
        settings.reconciliation == Reconciliation::Siblings && !arguments.bucket.is_linearizable();
    let target = Target { bucket: arguments.bucket.clone(), protocol, with_contexts };
    let workload = |seed| {
        let BenchArguments { mix, distribution, records, value_bytes, .. } = arguments;
        Workload::new(mix, distribution, records, value_bytes as usize, seed)
    };
    if !arguments.no_load {
        let values = workload(arguments.seed.wrapping_add(1));
        let written = write_records(&arguments, &target, values).await;
        written.map_err(|kind| BenchError::Records { kind })?;
    }
    let cpu = CpuSource::new(&arguments.pids, http);
    Ok(measure(&arguments, &target, workload(arguments.seed), &cpu).await)
}

/// Returns the settings under which the benchmark runs.
async fn prepare_bucket(
    client: &Client,
    arguments: &BenchArguments,
    replication: Replication,
) -> Result<BucketSettings, BenchError> {
    let bucket = &arguments.bucket;
    let present = client.bucket(bucket).await?;
    let has_keys = async || {
        let mut list = client.list(bucket);
        list.next_page().await.map(|page| page.is_some()).map_err(BenchError::List)
    };
    let is_in_use = bucket.as_str().trim_start_matches([':', '+']) != OWN_BUCKET
        && (present.version > 0 || has_keys().await?);
    let of_profile = |profile| match profile {
        // The last write wins in a linearizable bucket anyway. The node refuses other settings by name.
        Profile::Timestamp if bucket.is_linearizable() => {
            BucketSettings::of_profile(Profile::default(), replication)
        }
        profile => BucketSettings::of_profile(profile, replication),
    };
    let base = match arguments.profile {
        None if is_in_use => present.settings,
        profile => of_profile(profile.unwrap_or(Profile::Timestamp)),
    };
    let settings = BucketSettings {
        r: arguments.r.unwrap_or(base.r),
        w: arguments.w.unwrap_or(base.w),
        durability: if arguments.buffered { Durability::Buffered } else { base.durability },
        expiry: present.settings.expiry.filter(|_| is_in_use),
        ..base
    };
    if !is_in_use || settings != present.settings {
        client.set_bucket(bucket, settings).await?;
    }
    Ok(settings)
}

async fn measure(
    arguments: &BenchArguments,
    target: &Target,
    workload: Workload,
    cpu: &CpuSource,
) -> Report {
    let measure_from = clock::now() + arguments.warm_up;
    let running = async {
        let recorder = record_operations(arguments, target, workload, measure_from).await;
        (recorder, clock::now(), process_cpu::own(), cpu.read().await)
    };
    let before = async {
        sleep_until(measure_from.into()).await;
        (process_cpu::own(), cpu.read().await)
    };
    let ((recorder, ended, own_after, nodes_after), (own_before, nodes_before)) =
        tokio::join!(running, before);
    let seconds = (ended - measure_from).as_secs_f64();
    let spent = |before: Option<_>, after: Option<std::time::Duration>| after?.checked_sub(before?);
    Report {
        arguments: arguments.clone(),
        seconds,
        recorder,
        node_cpu: spent(nodes_before, nodes_after),
        node_cpu_source: cpu.name(),
        own_cpu: spent(own_before, own_after),
    }
}
