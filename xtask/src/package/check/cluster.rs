//! Three nodes on loopback, run by the installed programs alone.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::{CONFIGURATION, DATA};
use crate::clock;
use crate::cluster::process::Process;
use crate::workspace::{output_of, written};

/// How long nodes may take until they serve, and to stop: far longer than they need.
const PATIENCE: Duration = Duration::from_secs(60);

const VALUE: &str = "hello";

pub(super) struct Cluster {
    root: PathBuf,
    nodes: Vec<Node>,
}

struct Node {
    name: &'static str,
    process: Child,
}

impl Cluster {
    /// Makes the files of a cluster as for three machines, and starts its nodes.
    pub(super) fn start(root: &Path) -> Result<Self> {
        let names = ["a", "b", "c"];
        let configuration = root.join(CONFIGURATION);
        let mut init = program(root, "dynamo-node");
        init.arg("init").arg("--dir").arg(&configuration);
        // While these sockets are open, no other program gets their ports.
        let mut sockets = Vec::new();
        for name in names {
            let any = (Ipv4Addr::LOCALHOST, 0);
            let (quic, http) = (UdpSocket::bind(any)?, TcpListener::bind(any)?);
            let (quic_port, http_port) = (quic.local_addr()?.port(), http.local_addr()?.port());
            init.args(["--node", &format!("{name}=127.0.0.1,quic={quic_port},http={http_port}")]);
            sockets.push((quic, http));
        }
        output_of(&mut init)?;
        drop(sockets);

        let mut cluster = Self { root: root.to_owned(), nodes: Vec::new() };
        for name in names {
            let mut run = program(root, "dynamo-node");
            run.arg("run").arg("--config").arg(configuration.join(name).join("dynamo.toml"));
            run.args(["--set", &format!("data={}", root.join(DATA).join(name).display())]);
            run.args(["--set", "log.filter=error"]);
            let process = run.spawn().with_context(|| format!("cannot start {}", written(&run)))?;
            cluster.nodes.push(Node { name, process });
        }
        Ok(cluster)
    }

    /// Puts an object on all three nodes and gets it from all three, as soon as they serve.
    pub(super) fn put_and_get(&mut self) -> Result<()> {
        let mut attempt = Ok(());
        let outcome = clock::wait_for(PATIENCE, || {
            for Node { name, process } in &mut self.nodes {
                if !matches!(process.try_wait(), Ok(None)) {
                    return Some(Err(anyhow!("node {name} ended by itself")));
                }
            }
            attempt = put_and_get(&self.root);
            attempt.is_ok().then_some(Ok(()))
        });
        outcome.unwrap_or(attempt).context("the cluster does not serve")
    }

    /// Stops all nodes as systemd does.
    pub(super) fn stop(&mut self) -> Result<()> {
        for Node { name, process } in &self.nodes {
            Process::of(process)?
                .terminate()
                .with_context(|| format!("cannot stop node {name}"))?;
        }
        for Node { name, process } in &mut self.nodes {
            let ended = clock::wait_for(PATIENCE, || process.try_wait().transpose());
            let status = ended.with_context(|| format!("node {name} does not stop"))??;
            ensure!(status.success(), "node {name} stops with {status}");
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for Node { process, .. } in &mut self.nodes {
            // A node that has ended already can only be waited for.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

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

/// An installed program, which sees neither the checkout nor the caller's environment.
fn program(root: &Path, name: &str) -> Command {
    // Even if the check is killed, no node outlives it.
    let mut program = Command::new("setpriv");
    program.args(["--pdeathsig", "KILL"]).arg(root.join("usr/bin").join(name));
    program.env_clear().current_dir(root).stdin(Stdio::null());
    program
}
