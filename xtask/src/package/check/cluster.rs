//! Three nodes on loopback, run by the installed programs alone.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dynamo_testbed::process::{Process, Signal, confined};
use dynamo_testbed::{NodeProgram, Ports};

use super::{CONFIGURATION, DATA};
use crate::clock;
use crate::workspace::output_of;

/// How long nodes may take until they serve, and to stop: far longer than they need.
const PATIENCE: Duration = Duration::from_secs(60);

const NAMES: [&str; 3] = ["a", "b", "c"];
const VALUE: &str = "hello";

/// Starts the nodes, puts and gets an object as soon as they serve, and stops them as systemd does.
pub(super) fn run(root: &Path) -> Result<()> {
    let nodes = start(root)?;
    let mut attempt = Ok(());
    clock::wait_for(PATIENCE, || {
        attempt = put_and_get(root);
        (attempt.is_ok() || nodes.iter().any(|node| node.check_running().is_err())).then_some(())
    });
    nodes.iter().try_for_each(Process::check_running).context("a node ended by itself")?;
    attempt.context("the cluster does not serve")?;

    nodes.iter().try_for_each(|node| node.signal(Signal::SIGTERM))?;
    for (name, node) in NAMES.iter().zip(&nodes) {
        let ended = clock::wait_for(PATIENCE, || node.child().try_wait().transpose());
        let status = ended.with_context(|| format!("node {name} does not stop"))??;
        ensure!(status.success(), "node {name} stops with {status}; {}", node.log_end());
    }
    Ok(())
}

/// Makes the files of a cluster as for three machines, and starts its nodes.
fn start(root: &Path) -> Result<Vec<Process>> {
    let configuration = root.join(CONFIGURATION);
    let (quic, http) = (Ports::reserve(NAMES.len())?, Ports::reserve(NAMES.len())?);
    let mut init = program(root, "dynamo-node");
    init.arg("init").arg("--dir").arg(&configuration);
    for (number, name) in (1..).zip(NAMES) {
        let ports = format!("quic={},http={}", quic.base + number, http.base + number);
        init.arg(format!("--node={name}={},{ports}", quic.host));
    }
    output_of(&mut init)?;

    let start = |name| {
        let data = format!("data={}", root.join(DATA).join(name).display());
        let node = NodeProgram::new(root.join("usr/bin/dynamo-node")).with_settings([data]);
        let mut run = node.command(&configuration.join(name).join("dynamo.toml"));
        Process::start(run.current_dir(root), &root.join(format!("{name}.log")))
    };
    NAMES.into_iter().map(start).collect()
}

/// Puts an object on all three nodes, and gets it from all three.
fn put_and_get(root: &Path) -> Result<()> {
    let dynamo = |words: &[&str]| {
        let mut dynamo = program(root, "dynamo");
        dynamo.arg("--config").arg(root.join(CONFIGURATION).join("client/client.toml"));
        dynamo.args(words).args(["demo", "greeting"]);
        dynamo
    };
    // An earlier attempt may have stored a version without being able to say so.
    output_of(dynamo(&["put", "--replace", "--strict", "-w", "3"]).arg(VALUE))?;
    let (printed, _) = output_of(&mut dynamo(&["get", "--strict", "-r", "3"]))?;
    ensure!(printed == VALUE, "`dynamo get` printed {printed:?} instead of {VALUE:?}");
    Ok(())
}

/// An installed program, which sees neither the checkout nor the caller's settings.
fn program(root: &Path, name: &str) -> Command {
    let mut program = confined(&root.join("usr/bin").join(name));
    program.current_dir(root).stdout(Stdio::piped());
    program
}
