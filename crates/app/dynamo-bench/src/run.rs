//! A whole benchmark: prepare the bucket, write the records, warm up, measure.

use std::sync::Mutex;

use dynamo_client::{
    BucketSettings, Client, ClientConfig, ConnectError, DescribeError, Durability, Profile,
    SettingsError,
};
use thiserror::Error;
use tokio::time::sleep_until;

use crate::arguments::BenchArguments;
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
    /// The cluster does not report its members.
    #[error("cannot ask for the members")]
    Describe(#[from] DescribeError),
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
    // The last write wins in a linearizable bucket anyway. The node refuses other settings by name.
    let is_linearizable = arguments.bucket.is_linearizable();
    let profile = match arguments.profile {
        Profile::Timestamp if is_linearizable => Profile::default(),
        profile => profile,
    };
    let settings = BucketSettings::of_profile(profile, view.replication);
    let settings = BucketSettings {
        r: arguments.r.unwrap_or(settings.r),
        w: arguments.w.unwrap_or(settings.w),
        durability: if arguments.buffered { Durability::Buffered } else { settings.durability },
        ..settings
    };
    client.set_bucket(&arguments.bucket, settings).await?;

    let http = HttpTarget::discover(http_addresses, access).await;
    let protocol = if arguments.http {
        Protocol::Http(http.clone(), Mutex::default())
    } else {
        Protocol::Native(client, Mutex::default())
    };
    let with_contexts = profile != Profile::Timestamp && !is_linearizable;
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
