//! Clusters of real processes, each on a loopback address of its own.
//!
//! All of 127.0.0.0/8 is loopback on Linux. The address follows from the id of the test process,
//! and the ports come from a counter, below the range that the system hands out. So two clusters on
//! a machine never use the same address and port, and no test has to guess a free one.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use dynamo_testbed::process::{Process, Signal};
use tempfile::TempDir;

use crate::http_client::{Connection, Response};

/// How long a test waits for a condition before it fails.
const DEADLINE: Duration = Duration::from_secs(60);

/// The distance from a cluster's QUIC ports to its HTTP ports.
const HTTP_ABOVE_QUIC: u16 = 20;

static CLUSTERS: AtomicU16 = AtomicU16::new(0);

/// The files of a cluster and its running nodes. Dropping it kills the nodes.
pub(crate) struct Cluster {
    directory: TempDir,
    host: String,
    http_base: u16,
    nodes: Vec<Option<Process>>,
}

/// The program under test.
pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dynamo-node"));
    command.stdin(Stdio::null()).env_remove("DYNAMO_CONFIG");
    command
}

/// Runs the program to its end.
pub(crate) fn run(arguments: &[&str]) -> Output {
    program().args(arguments).output().unwrap()
}

/// What the program said on standard error.
pub(crate) fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a subcommand that makes files in a directory. Spaces separate the words of `line`.
pub(crate) fn make(line: &str, directory: &Path) {
    let made = program().args(line.split(' ')).arg("--dir").arg(directory).output().unwrap();
    assert!(made.status.success(), "{}", errors(&made));
}

impl Cluster {
    /// Chooses addresses for a cluster that has no files yet.
    pub(crate) fn plan(nodes: usize) -> Self {
        let process = std::process::id();
        let [_, high, middle, low] = process.to_be_bytes();
        let host = format!("127.{}.{middle}.{low}", 64 + (high & 0x3f));
        let base = 7000 + CLUSTERS.fetch_add(1, Ordering::Relaxed) * 40;
        let directory = tempfile::tempdir().unwrap();
        let http_base = base + HTTP_ABOVE_QUIC;
        Self { directory, host, http_base, nodes: (0..nodes).map(|_| None).collect() }
    }

    /// Makes the files of a cluster with N = 3; no node runs yet.
    pub(crate) fn create(nodes: usize) -> Self {
        Self::create_with(nodes, "")
    }

    /// `options` are further options of `init`, each after a space.
    fn create_with(nodes: usize, options: &str) -> Self {
        let cluster = Self::plan(nodes);
        let quic_base = cluster.http_base - HTTP_ABOVE_QUIC;
        let Self { host, http_base, directory, .. } = &cluster;
        let ports = format!("--quic-base {quic_base} --http-base {http_base}");
        make(
            &format!("init --partitions 16 --host {host} --nodes {nodes} {ports}{options}"),
            directory.path(),
        );
        cluster
    }

    /// Makes the files of a cluster with N = 3 and a machine for each node. Then moves the
    /// directories of the nodes and the client apart, as an operator copies them.
    pub(crate) fn create_on_machines(nodes: usize) -> Self {
        let cluster = Self::plan(nodes);
        let made = cluster.path("made");
        let machines: Vec<String> = (1..=nodes).map(|number| cluster.machine(number)).collect();
        make(&format!("init --partitions 16 --data data {}", machines.join(" ")), &made);
        for directory in (1..=nodes).map(|number| format!("node-{number}")) {
            std::fs::rename(made.join(&directory), cluster.path(&directory)).unwrap();
        }
        std::fs::rename(made.join("client"), cluster.path("client")).unwrap();
        std::fs::remove_dir_all(made).unwrap();
        cluster
    }

    /// The option of `init` that names a node and its machine.
    pub(crate) fn machine(&self, number: usize) -> String {
        let (quic, http) = (self.quic(number).port(), self.http(number).port());
        format!("--node node-{number}={},quic={quic},http={http}", self.host)
    }

    /// A cluster whose nodes are all ready.
    pub(crate) fn start(nodes: usize) -> Self {
        Self::create(nodes).run_all()
    }

    /// A ready cluster of `n` nodes with N = `n`.
    pub(crate) fn start_with_replication(n: usize) -> Self {
        Self::create_with(n, &format!(" --replication {n}")).run_all()
    }

    /// The files of a cluster of one node. Its configuration begins with `settings`, and has a token
    /// for each principal with these further lines. [`token`] returns the tokens.
    pub(crate) fn create_alone(settings: &str, principals: &[(&str, &str)]) -> Self {
        let cluster = Self::create_with(1, " --replication 1");
        let path = cluster.path("node-1/dynamo.toml");
        let mut text = format!("{settings}\n{}", std::fs::read_to_string(&path).unwrap());
        for (name, lines) in principals {
            let token = token(name);
            text += &format!("[[http.tokens]]\nprincipal = '{name}'\ntoken = '{token}'\n{lines}\n");
        }
        std::fs::write(path, text).unwrap();
        cluster
    }

    /// Starts all nodes, and waits until they are ready.
    pub(crate) fn run_all(mut self) -> Self {
        let numbers = 1..=self.nodes.len();
        numbers.clone().for_each(|number| self.run(number));
        numbers.for_each(|number| self.wait_ready(number));
        self
    }

    /// Makes the files of one more node, which does not run yet. Returns its number.
    pub(crate) fn add(&mut self) -> usize {
        let number = self.nodes.len() + 1;
        let addresses =
            format!("--address {} --http-address {}", self.quic(number), self.http(number));
        make(&format!("add-node --name node-{number} {addresses}"), self.directory.path());
        self.nodes.push(None);
        number
    }

    /// What node `at` says of node `number` in `/v1/cluster`; null if it does not know it.
    pub(crate) fn member(&self, at: usize, number: usize) -> serde_json::Value {
        let view = try_get(self.http(at), "/v1/cluster").unwrap().json();
        let members = view["members"].as_array().unwrap();
        let name = format!("node-{number}");
        members.iter().find(|member| member["name"] == name).cloned().unwrap_or_default()
    }

    pub(crate) fn path(&self, inside: &str) -> PathBuf {
        self.directory.path().join(inside)
    }

    /// Where node `number` (from 1) speaks HTTP.
    pub(crate) fn http(&self, number: usize) -> SocketAddr {
        let port = self.http_base + u16::try_from(number).unwrap();
        SocketAddr::new(self.host.parse().unwrap(), port)
    }

    /// Where node `number` (from 1) speaks QUIC.
    pub(crate) fn quic(&self, number: usize) -> SocketAddr {
        let mut address = self.http(number);
        address.set_port(address.port() - HTTP_ABOVE_QUIC);
        address
    }

    /// The command that runs a node.
    pub(crate) fn command(&self, number: usize) -> Command {
        let mut command = program();
        let config = self.path(&format!("node-{number}/dynamo.toml"));
        command.arg("run").arg("--config").arg(config);
        command
    }

    /// Starts a node without waiting for it.
    pub(crate) fn run(&mut self, number: usize) {
        self.run_command(number, self.command(number));
    }

    /// Starts a node by this command, without waiting for it.
    pub(crate) fn run_command(&mut self, number: usize, mut command: Command) {
        let log = self.path(&format!("node-{number}/log"));
        self.nodes[number - 1] = Some(Process::start(command.stdout(Stdio::null()), &log).unwrap());
    }

    /// Waits until a node is ready; panics with its log if it ends before.
    pub(crate) fn wait_ready(&mut self, number: usize) {
        self.wait(number, "ready", |response| response.status == 200);
    }

    /// Waits until `/readyz` answers as wanted.
    pub(crate) fn wait(&mut self, number: usize, what: &str, wanted: impl Fn(&Response) -> bool) {
        let address = self.http(number);
        until(&format!("node {number} is {what}"), || {
            self.nodes[number - 1].as_ref().unwrap().check_running().unwrap();
            try_get(address, "/readyz").is_ok_and(|response| wanted(&response))
        });
    }

    /// The sum of a metric's samples at a node; 0 if it has none.
    pub(crate) fn metric(&self, number: usize, name: &str) -> u64 {
        let page = try_get(self.http(number), "/metrics").unwrap().body;
        let page = String::from_utf8(page).unwrap();
        assert!(page.contains(&format!("# TYPE {name} ")), "there is no metric {name}");
        let sample = |line: &str| {
            let (metric, value) = line.rsplit_once(' ')?;
            let of_name = metric.split_once('{').map_or(metric, |(name, _)| name) == name;
            of_name.then(|| value.parse::<u64>().unwrap())
        };
        page.lines().filter_map(sample).sum()
    }

    /// What a node logged so far.
    pub(crate) fn log(&self, number: usize) -> String {
        std::fs::read_to_string(self.path(&format!("node-{number}/log"))).unwrap_or_default()
    }

    /// Sends SIGHUP, and waits until the node has logged `expected` once more.
    pub(crate) fn reload(&self, number: usize, expected: &str) {
        let count = || self.log(number).matches(expected).count();
        let before = count();
        self.signal(number, Signal::SIGHUP);
        until(expected, || count() > before);
    }

    pub(crate) fn signal(&self, number: usize, signal: Signal) {
        self.nodes[number - 1].as_ref().unwrap().signal(signal).unwrap();
    }

    /// The status of a request that needs a token.
    pub(crate) fn status_with_token(&self, number: usize, token: &str) -> u16 {
        let headers = [("authorization", &*format!("Bearer {token}"))];
        Connection::open(self.http(number)).request("GET", "/v1/cluster", &headers, None).status
    }

    /// Runs `config --check` for a node.
    pub(crate) fn check(&self, number: usize) -> Output {
        let config = self.path(&format!("node-{number}/dynamo.toml"));
        run(&["config", "--check", "--config", config.to_str().unwrap()])
    }

    /// Sends SIGKILL to a node if it runs, and waits until it has ended.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number - 1] = None;
    }

    /// Sends SIGTERM, and returns how the node ended.
    pub(crate) fn terminate(&mut self, number: usize) -> ExitStatus {
        let process = self.nodes[number - 1].take().unwrap();
        process.signal(Signal::SIGTERM).unwrap();
        process.child().wait().unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The nodes must end before their directory is removed.
        self.nodes.fill_with(|| None);
        if std::thread::panicking() {
            for number in 1..=self.nodes.len() {
                eprintln!("log of node {number}:\n{}", self.log(number));
            }
        }
    }
}

/// The token of a principal of [`Cluster::create_alone`].
pub(crate) fn token(principal: &str) -> String {
    format!("secret-0123456789-{principal}")
}

/// A GET that may fail to connect.
pub(crate) fn try_get(address: SocketAddr, target: &str) -> io::Result<Response> {
    Connection::try_open(address)?.try_request("GET", target, &[], None)
}

/// Waits for a condition, and fails after [`DEADLINE`].
#[expect(clippy::disallowed_methods, reason = "a wait with a deadline needs a clock and pauses")]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "gave up waiting: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Replaces text in a file, which must contain it.
pub(crate) fn replace(path: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{from} is not in {}", path.display());
    std::fs::write(path, text.replace(from, to)).unwrap();
}
