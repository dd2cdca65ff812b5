//! The commands, one module for each kind.

mod activity;
pub(crate) mod backups;
mod bucket;
mod change;
mod changes;
mod cluster;
mod commit;
mod delete_prefix;
mod deletion;
mod explain;
mod export;
mod health;
mod imports;
mod indexes;
mod key_lines;
mod linearizable;
mod list;
mod names;
mod object;
mod resizing;
mod revocations;
mod transfers;
mod typed;
mod versions;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_bench::{BenchArguments, HttpAccess};
use dynamo_client::{Client, ClientConfig, ClientFile, ConnectError, SeedError};
use dynamo_types::limits::TIMEOUT_MS_MAX;

use crate::arguments::{Arguments, Command};
use crate::{client_file, clock, help, output, reporter};

/// How long the client may take to close its connections.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(20);
/// How long an attempt of a bulk command may take. It waits behind megabytes of other objects,
/// and repeating it early would only lengthen that queue.
const BULK_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes refuse a request that gives them more time.
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_millis(TIMEOUT_MS_MAX as u64);

/// Runs a command.
///
/// # Errors
/// The command failed. The message is written for people.
pub async fn run(mut arguments: Arguments) -> anyhow::Result<ExitCode> {
    reporter::install();
    match &arguments.command {
        Command::Completions { shell } => {
            help::completions(*shell)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Man { dir } => {
            help::man(dir)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Backups(arguments) => return backups::list(arguments).await,
        Command::PruneBackups(arguments) => return backups::prune(arguments).await,
        Command::Backup(arguments) => backups::prepare(arguments)?,
        Command::Restore(arguments) if arguments.check => return backups::check(arguments).await,
        _ => {}
    }
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let current = std::env::current_dir().context("there is no current directory")?;
    let path = client_file::find(arguments.config.as_deref(), &current, home.as_deref())?;
    let ClientFile { mut config, zone, .. } = ClientFile::load(&path)?;
    if let Command::Bench(arguments) = arguments.command {
        return bench(arguments, config, &path).await;
    }
    if arguments.command.is_bulk() {
        (config.attempt_timeout, config.timeout) = (BULK_ATTEMPT_TIMEOUT, 3 * BULK_ATTEMPT_TIMEOUT);
    }
    let each = arguments.command.timeout_of_each_request();
    config.timeout = each.unwrap_or(config.timeout);
    let (timeout, began) = (arguments.command.timeout_mut(), clock::now());
    if let Some(timeout) = timeout.as_deref().or(each.as_ref()) {
        config.connect_timeout = config.connect_timeout.min(*timeout);
        // Otherwise no timeout would help a large object that needs more than one attempt's time.
        let share = (*timeout / config.attempts_max).min(ATTEMPT_TIMEOUT_MAX);
        config.attempt_timeout = config.attempt_timeout.max(share);
    }
    let limit = humantime::format_duration(config.connect_timeout);
    let client = Client::connect(config).await;
    if let Some(timeout) = timeout {
        *timeout = timeout.saturating_sub(clock::now() - began);
    }
    let client = client.map_err(|error| match error {
        // The cause says more than the silence of the other seeds.
        ConnectError::Unreachable { last: Some(SeedError::Dial { source, .. }), .. }
            if source.is_refusal() =>
        {
            anyhow::Error::from(source)
                .context(format!("cannot connect to the cluster of {}", path.display()))
        }
        error => anyhow::Error::from(error)
            .context(format!("cannot connect within {limit} to the cluster of {}", path.display())),
    })?;
    let client = match zone {
        Some(zone) => {
            client.in_zone(&zone).with_context(|| format!("cannot use {}", path.display()))?
        }
        None => client,
    };
    let client = if arguments.command.is_bulk() { client.for_bulk_work() } else { client };
    let single = arguments.command.single_request().map(|(bucket, it)| (bucket.clone(), it.json));
    let result = match arguments.command {
        Command::Put(put) => object::put(&client, put).await,
        Command::Get(get) => object::get(&client, get, arguments.config.as_deref()).await,
        Command::Renew(renew) => object::renew(&client, renew).await,
        Command::Delete(delete) => object::delete(&client, delete).await,
        Command::DeletePrefix(arguments) => delete_prefix::delete_prefix(&client, arguments).await,
        Command::Commit(arguments) => commit::commit(&client, arguments).await,
        Command::Typed(command) => typed::run(&client, command).await,
        Command::List(list) => list::list(&client, list).await,
        Command::Find(arguments) => indexes::find(&client, arguments).await,
        Command::Index(command) => indexes::run(&client, command).await,
        Command::Changes(arguments) => changes::changes(&client, &arguments).await,
        Command::Bucket(command) => {
            bucket::run(&client, command, arguments.config.as_deref()).await
        }
        Command::Cluster(arguments) => match arguments.command {
            None => cluster::cluster(&client, arguments.json).await,
            Some(command) => change::run(&client, command).await,
        },
        Command::Transfers(arguments) => transfers::transfers(&client, &arguments).await,
        Command::Ring(arguments) => cluster::ring(&client, &arguments).await,
        Command::Explain(arguments) => explain::explain(&client, arguments).await,
        Command::Top(arguments) => activity::top(&client, &arguments).await,
        Command::Slowlog(arguments) => activity::slowlog(&client, &arguments).await,
        Command::Import(arguments) => imports::import(&client, arguments).await,
        Command::Export(arguments) => export::export(&client, arguments).await,
        Command::Verify(arguments) => imports::verify(&client, arguments).await,
        Command::Backup(arguments) => backups::backup(&client, &arguments).await,
        Command::Restore(arguments) => backups::restore(&client, &arguments).await,
        Command::Backups(_)
        | Command::PruneBackups(_)
        | Command::Bench(_)
        | Command::Completions { .. }
        | Command::Man { .. } => {
            unreachable!("answered above")
        }
    };
    let result = result.or_else(|error| match single {
        Some((bucket, as_json)) if bucket.is_linearizable() => {
            linearizable::conclude(error, &bucket, as_json)
        }
        _ => Err(error),
    });
    let result = match client.certificate_problem() {
        Some(problem) => result.with_context(|| format!("this client's {problem}")),
        None => result,
    };
    // This is long enough to tell the nodes. The user need not wait for their confirmations.
    drop(tokio::time::timeout(CLOSE_TIMEOUT, client.close()).await);
    result
}

async fn bench(
    arguments: BenchArguments,
    config: ClientConfig,
    file: &Path,
) -> anyhow::Result<ExitCode> {
    let as_json = arguments.json;
    let mut authorities = ClientFile::load(file)?.ca_pem;
    if let Some(others) = std::env::var_os("SSL_CERT_FILE").filter(|_| arguments.http) {
        authorities.push('\n');
        authorities +=
            &dynamo_text::read_pem(others.as_ref()).context("cannot read SSL_CERT_FILE")?;
    }
    let access = HttpAccess::new(&authorities, std::env::var("DYNAMO_TOKEN").ok().as_deref())?;
    let report = dynamo_bench::run_with_access(arguments, config, access).await?;
    if as_json {
        output::line(&report.json().to_string())?;
    } else {
        output::bytes(report.text().as_bytes(), false)?;
    }
    Ok(ExitCode::from(if report.failed() == 0 { 0 } else { output::FAILED }))
}
