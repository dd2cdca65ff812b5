//! A cluster's addresses and processes. [`files`] has the contents of its directory.

mod files;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::process::{Process, Signal};
use crate::{NodeProgram, Ports};

pub use files::{Listening, client_config, node_name};

/// Ports beyond those of the first nodes, for nodes that are added, moved or copied later.
const SPARE_PORTS: usize = 16;

/// Nodes on this machine, numbered from 1 like their directories. Dropping the cluster kills the
/// nodes and leaves their files.
///
/// The kernel kills a node when the thread that launched it ends. So launch nodes on the thread that
/// owns the cluster, never in a spawned task.
#[derive(Debug)]
pub struct Cluster {
    directory: PathBuf,
    quic: Ports,
    http: Ports,
    /// Makes the files, and runs on nodes that are added.
    program: NodeProgram,
    nodes: Vec<Node>,
}

#[derive(Debug)]
struct Node {
    program: NodeProgram,
    process: Option<Process>,
}

impl Node {
    fn new(program: &NodeProgram) -> Self {
        Self { program: program.clone(), process: None }
    }
}

impl Cluster {
    /// Makes the files of a cluster; no node runs yet. `options` are further options of
    /// `dynamo-node init`, separated by spaces.
    pub fn create(
        program: &NodeProgram,
        directory: &Path,
        nodes: usize,
        options: &str,
    ) -> Result<Self> {
        Self::plan(program, directory, nodes)?.init(options)
    }

    /// Chooses the addresses of a cluster, but makes no files.
    pub fn plan(program: &NodeProgram, directory: &Path, nodes: usize) -> Result<Self> {
        Ok(Self {
            directory: directory.to_owned(),
            quic: Ports::reserve(nodes + SPARE_PORTS)?,
            http: Ports::reserve(nodes + SPARE_PORTS)?,
            program: program.clone(),
            nodes: (0..nodes).map(|_| Node::new(program)).collect(),
        })
    }

    /// Moves a planned cluster to 127.0.0.1, where node `i` listens on these ports plus `i`.
    #[must_use]
    pub fn on_ports(self, quic_base: u16, http_base: u16) -> Self {
        Self { quic: Ports::above(quic_base), http: Ports::above(http_base), ..self }
    }

    /// Makes the files of a planned cluster, as [`Self::create`] does.
    pub fn init(self, options: &str) -> Result<Self> {
        let (nodes, host) = (self.nodes.len(), self.quic.host);
        let ports = format!("--quic-base {} --http-base {}", self.quic.base, self.http.base);
        let line = format!("init --nodes {nodes} --host {host} {ports} {options}");
        self.program.make(&line, &self.directory)?;
        Ok(self)
    }

    /// Makes the files of one more node, which neither runs nor has joined. Returns its number.
    pub fn add(&mut self) -> Result<usize> {
        let number = self.nodes.len() + 1;
        self.add_as(number, number)?;
        Ok(number)
    }

    /// Like [`Self::add`], with the name of `number` and the addresses of `ports_of`. The number is
    /// the next one, or that of a stopped node. Of that node's files, only the log stays.
    pub fn add_as(&mut self, number: usize, ports_of: usize) -> Result<()> {
        let (name, quic, http) = (node_name(number), self.quic(ports_of), self.http(ports_of));
        let line = format!("add-node --name {name} --address {quic} --http-address {http}");
        if number == self.nodes.len() + 1 {
            self.program.make(&line, &self.directory)?;
            self.nodes.push(Node::new(&self.program));
            return Ok(());
        }
        ensure!(self.process(number).is_none(), "{name} still runs");
        let kept_log = self.directory.join(format!("{name}.log"));
        fs_err::rename(self.log(number), &kept_log)?;
        fs_err::remove_dir_all(self.directory.join(name))?;
        self.program.make(&line, &self.directory)?;
        Ok(fs_err::rename(kept_log, self.log(number))?)
    }

    /// The numbers of all nodes, running or not.
    pub fn numbers(&self) -> RangeInclusive<usize> {
        1..=self.nodes.len()
    }

    /// Where a node serves peers and native clients, unless its settings were changed.
    #[must_use]
    pub fn quic(&self, number: usize) -> SocketAddr {
        self.quic.address(number)
    }

    /// Where a node serves HTTP, unless its settings were changed.
    #[must_use]
    pub fn http(&self, number: usize) -> SocketAddr {
        self.http.address(number)
    }

    /// What a node runs from its next launch on.
    pub fn program_mut(&mut self, number: usize) -> &mut NodeProgram {
        &mut self.nodes[number - 1].program
    }

    /// The command that runs a node.
    #[must_use]
    pub fn command(&self, number: usize) -> Command {
        self.nodes[number - 1].program.command(&self.config(number))
    }

    /// Starts a node's process without waiting for it.
    pub fn launch(&mut self, number: usize) -> Result<()> {
        self.launch_with(number, &mut self.command(number))
    }

    /// Like [`Self::launch`], with a changed [`Self::command`] or another one.
    pub fn launch_with(&mut self, number: usize, command: &mut Command) -> Result<()> {
        self.remove_ready_file(number)?;
        self.nodes[number - 1].process = Some(Process::start(command, &self.log(number))?);
        Ok(())
    }

    /// The process of a node that was launched, and neither killed nor terminated since.
    #[must_use]
    pub fn process(&self, number: usize) -> Option<&Process> {
        self.nodes[number - 1].process.as_ref()
    }

    /// Fails with the end of its log if a node has ended by itself.
    pub fn check_running(&self) -> Result<()> {
        for number in self.numbers() {
            let Some(process) = self.process(number) else { continue };
            let name = node_name(number);
            process.check_running().with_context(|| format!("{name} ended by itself"))?;
        }
        Ok(())
    }

    /// Sends a signal to a node, which must have a process.
    pub fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        let name = node_name(number);
        let process = self.process(number).with_context(|| format!("{name} does not run"))?;
        process.signal(signal).with_context(|| format!("cannot signal {name}"))
    }

    /// Sends SIGTERM, as an operator does, and hands over the process so that the caller can wait for
    /// its end.
    pub fn terminate(&mut self, number: usize) -> Result<Process> {
        self.signal(number, Signal::SIGTERM)?;
        Ok(self.nodes[number - 1].process.take().expect("it has just got a signal"))
    }

    /// Sends SIGKILL to those of these nodes that run, and returns when they have ended.
    pub fn kill(&mut self, numbers: impl IntoIterator<Item = usize>) -> Result<()> {
        // The nodes shall die at the same moment, so all get the signal before the first wait.
        let mut dying = Vec::new();
        for number in numbers {
            let Some(process) = self.nodes[number - 1].process.take() else { continue };
            process.child().kill().with_context(|| format!("cannot kill {}", node_name(number)))?;
            dying.push(process);
        }
        // Dropping a process waits for its end.
        drop(dying);
        Ok(())
    }
}
