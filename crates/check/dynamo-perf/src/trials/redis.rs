//! A Redis primary with its replicas, and Redis's own programs as clients of any store.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_testbed::Ports;
use dynamo_testbed::process::{Process, confined};
use fs_err as fs;

use super::contender::Contender;
use super::options::Options;
use crate::servers::Server;

/// No load of a trial takes this long.
const END_WITHIN: Duration = Duration::from_secs(3600);

/// How to start the servers; the first is the primary. Each syncs every write to its log.
pub(super) fn create(program: &Path, directory: &Path, options: &Options) -> Result<Vec<Server>> {
    let servers = usize::from(options.nodes);
    let ports = Ports::reserve(servers)?;
    let launch = |server| {
        let (home, address) = (directory.join(format!("server-{server}")), ports.address(server));
        let (host, port) = (address.ip(), address.port());
        fs::create_dir_all(&home)?;
        // Without the last two settings, Redis refuses its replicas' address and lets them wait.
        let mut line = format!(
            "--bind {host} --port {port} --appendonly yes --appendfsync always \
             --protected-mode no --repl-diskless-sync-delay 0"
        );
        if server > 1 {
            line += &format!(" --replicaof {host} {}", ports.address(1).port());
        }
        let directory = home.display().to_string();
        let arguments = line.split(' ').chain(["--save", "", "--dir", &directory]);
        Server::new(program, arguments, home.join("log"), address)
    };
    (1..=servers).map(launch).collect()
}

/// Runs `redis-cli` or `redis-benchmark` against a store, and returns its output.
pub(super) async fn run_client(
    store: &Contender<'_>,
    program: &str,
    arguments: &str,
    input: Stdio,
) -> Result<String> {
    let [output, log] = ["output", "errors"].map(|name| store.servers.directory.join(name));
    let (address, mut command) = (store.redis()?, confined(&store.options.other_program(program)));
    command.args(format!("-h {} -p {} {arguments}", address.ip(), address.port()).split(' '));
    command.stdin(input).stdout(fs::File::create(&output)?.into_parts().0);
    fs::write(&log, "")?;
    let process = Process::start(&mut command, &log)?;
    let status = process.end_within(END_WITHIN).await;
    // A server that has ended explains the failure better than the client can.
    let (status, text) = (store.servers.check_running().and(status)?, fs::read_to_string(output)?);
    ensure!(status.success(), "a Redis client failed with {status}: {text}{}", process.log_end());
    Ok(text)
}
