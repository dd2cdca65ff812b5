//! A Redis primary with its replicas, and Redis's own programs as clients of any store.

use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_testbed::Ports;
use dynamo_testbed::process::{Process, confined, log_end};
use dynamo_testbed::redis::{self, Connection};

use super::options::Options;
use super::server::Launch;

/// No load of a trial takes this long.
const END_WITHIN: Duration = Duration::from_secs(3600);

/// How to start the servers; the first is the primary. Each syncs every write to its log.
pub(super) fn create(program: &Path, directory: &Path, options: &Options) -> Result<Vec<Launch>> {
    let servers = usize::from(options.nodes);
    let ports = Ports::reserve(servers)?;
    let launch = |server| {
        let (home, address) = (directory.join(format!("server-{server}")), ports.address(server));
        let (host, port) = (address.ip(), address.port());
        std::fs::create_dir_all(&home)
            .with_context(|| format!("cannot create {}", home.display()))?;
        // Without the last two settings, Redis refuses its replicas' address and lets them wait.
        let mut line = format!(
            "--bind {host} --port {port} --appendonly yes --appendfsync always \
             --protected-mode no --repl-diskless-sync-delay 0"
        );
        if server > 1 {
            line += &format!(" --replicaof {host} {}", ports.address(1).port());
        }
        let mut arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        arguments.extend(["--save".into(), "".into(), "--dir".into(), home.clone().into()]);
        Ok(Launch { program: program.to_owned(), arguments, log: home.join("log"), address })
    };
    (1..=servers).map(launch).collect()
}

/// Runs `redis-cli` and `redis-benchmark` against one address.
#[derive(Debug, Clone)]
pub(super) struct Tools {
    pub(super) programs: PathBuf,
    pub(super) address: SocketAddr,
    /// Where the programs' output goes.
    pub(super) directory: PathBuf,
}

impl Tools {
    /// The reply to a command.
    pub(super) async fn ask(&self, line: &str) -> Result<String> {
        let mut connection = Connection::open(self.address, END_WITHIN).await?;
        Ok(redis::from_redis_value(connection.call(redis::line(line)).await?.extract_error()?)?)
    }

    /// Whether this many replicas follow the primary.
    pub(super) async fn has_replicas(&self, count: usize) -> bool {
        let info = self.ask("INFO replication").await;
        info.is_ok_and(|info| info.matches("state=online").count() == count)
    }

    /// Sends all commands of a file.
    pub(super) async fn pipe(&self, commands: File) -> Result<()> {
        let mut cli = self.command("redis-cli");
        cli.arg("--pipe").stdin(commands);
        self.run(cli).await.map(drop)
    }

    /// The output of `redis-benchmark`, which fails at the first error reply.
    pub(super) async fn benchmark(&self, line: &str) -> Result<String> {
        let mut benchmark = self.command("redis-benchmark");
        benchmark.args(line.split(' '));
        self.run(benchmark).await
    }

    fn command(&self, name: &str) -> Command {
        let mut command = confined(&self.programs.join(name));
        command.args([
            "-h",
            &self.address.ip().to_string(),
            "-p",
            &self.address.port().to_string(),
        ]);
        command
    }

    async fn run(&self, mut command: Command) -> Result<String> {
        let (output, log) = (self.directory.join("output"), self.directory.join("errors"));
        let create = |path: &Path| {
            File::create(path).with_context(|| format!("cannot create {}", path.display()))
        };
        create(&log)?;
        let process = Process::start(command.stdout(create(&output)?), &log)?;
        let status = process.end_within(END_WITHIN).await?;
        let text = std::fs::read_to_string(&output).context("cannot read a client's output")?;
        ensure!(status.success(), "a Redis client failed with {status}: {text}{}", log_end(&log));
        Ok(text)
    }
}
