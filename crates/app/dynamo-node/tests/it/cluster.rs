//! The testbed's clusters as tests use them: in a temporary directory, and with panics for errors.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use dynamo_testbed::process::Signal;
use dynamo_testbed::{self as testbed, NodeProgram, node_name};
use tempfile::TempDir;

use crate::http_client::{Connection, Response};

/// How long a test waits for a condition before it fails.
const DEADLINE: Duration = Duration::from_secs(60);

const PROGRAM: &str = env!("CARGO_BIN_EXE_dynamo-node");

/// The files of a cluster and its running nodes. Dropping it kills the nodes.
pub(crate) struct Cluster {
    /// Comes first, so that the nodes end before their directory is removed.
    nodes: testbed::Cluster,
    directory: TempDir,
}

/// The program under test.
pub(crate) fn program() -> Command {
    let mut command = Command::new(PROGRAM);
    command.stdin(Stdio::null()).env_remove("DYNAMO_CONFIG");
    command
}

/// The program under test as the nodes run it. They obey variables such as `DYNAMO_THREADS`.
fn node_program() -> NodeProgram {
    let mut program = NodeProgram::new(PROGRAM.into()).with_own_environment();
    program.environment.retain(|(name, _)| name != "DYNAMO_CONFIG");
    program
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
    node_program().make(line, directory).unwrap();
}

impl Cluster {
    /// Chooses addresses for a cluster that has no files yet.
    pub(crate) fn plan(nodes: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let nodes = testbed::Cluster::plan(&node_program(), directory.path(), nodes).unwrap();
        Self { nodes, directory }
    }

    /// Makes the files of a cluster with N = 3; no node runs yet.
    pub(crate) fn create(nodes: usize) -> Self {
        Self::create_with(nodes, "")
    }

    /// `options` are further options of `init`. The default is 16 partitions.
    pub(crate) fn create_with(nodes: usize, options: &str) -> Self {
        let partitions = if options.contains("--partitions") { "" } else { "--partitions 16 " };
        let (directory, options) = (tempfile::tempdir().unwrap(), format!("{partitions}{options}"));
        let nodes = testbed::Cluster::create(&node_program(), directory.path(), nodes, &options);
        Self { nodes: nodes.unwrap(), directory }
    }

    /// Makes the files of a cluster with N = 3 and a machine for each node. Then moves the
    /// directories of the nodes and the client apart, as an operator copies them.
    pub(crate) fn create_on_machines(nodes: usize) -> Self {
        let cluster = Self::plan(nodes);
        let made = cluster.path("made");
        let machines: Vec<String> = (1..=nodes).map(|number| cluster.machine(number)).collect();
        make(&format!("init --partitions 16 --data data {}", machines.join(" ")), &made);
        for directory in (1..=nodes).map(node_name) {
            std::fs::rename(made.join(&directory), cluster.path(&directory)).unwrap();
        }
        std::fs::rename(made.join("client"), cluster.path("client")).unwrap();
        std::fs::remove_dir_all(made).unwrap();
        cluster
    }

    /// The option of `init` that names a node and its machine.
    pub(crate) fn machine(&self, number: usize) -> String {
        let (quic, http) = (self.quic(number), self.http(number));
        format!("--node node-{number}={},quic={},http={}", quic.ip(), quic.port(), http.port())
    }

    /// A cluster whose nodes are all ready.
    pub(crate) fn start(nodes: usize) -> Self {
        Self::create(nodes).run_all()
    }

    /// A ready cluster of `n` nodes with N = `n`.
    pub(crate) fn start_with_replication(n: usize) -> Self {
        Self::create_with(n, &format!("--replication {n}")).run_all()
    }

    /// The files of a cluster of one node. Its configuration begins with `settings`, and has a token
    /// for each principal with these further lines. [`token`] returns the tokens.
    pub(crate) fn create_alone(settings: &str, principals: &[(&str, &str)]) -> Self {
        let cluster = Self::create_with(1, "--replication 1");
        let path = cluster.nodes.config(1);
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
        let numbers = self.nodes.numbers();
        numbers.clone().for_each(|number| self.run(number));
        numbers.for_each(|number| self.wait_ready(number));
        self
    }

    /// Makes the files of one more node, which does not run yet. Returns its number.
    pub(crate) fn add(&mut self) -> usize {
        self.nodes.add().unwrap()
    }

    /// What node `at` says of node `number` in `/v1/cluster`; null if it does not know it.
    pub(crate) fn member(&self, at: usize, number: usize) -> serde_json::Value {
        let view = try_get(self.http(at), "/v1/cluster").unwrap().json();
        let members = view["members"].as_array().unwrap();
        let name = node_name(number);
        members.iter().find(|member| member["name"] == name).cloned().unwrap_or_default()
    }

    pub(crate) fn path(&self, inside: &str) -> PathBuf {
        self.directory.path().join(inside)
    }

    /// Where node `number` (from 1) speaks HTTP.
    pub(crate) fn http(&self, number: usize) -> SocketAddr {
        self.nodes.http(number)
    }

    /// Where node `number` (from 1) speaks QUIC.
    pub(crate) fn quic(&self, number: usize) -> SocketAddr {
        self.nodes.quic(number)
    }

    /// The command that runs a node.
    pub(crate) fn command(&self, number: usize) -> Command {
        self.nodes.command(number)
    }

    /// Starts a node without waiting for it.
    pub(crate) fn run(&mut self, number: usize) {
        self.nodes.launch(number).unwrap();
    }

    /// Starts a node by this command, without waiting for it.
    pub(crate) fn run_command(&mut self, number: usize, mut command: Command) {
        self.nodes.launch_with(number, command.stdout(Stdio::null())).unwrap();
    }

    /// Waits until a node is ready; panics with its log if it ends before.
    pub(crate) fn wait_ready(&mut self, number: usize) {
        self.wait(number, "ready", |response| response.status == 200);
    }

    /// Waits until `/readyz` answers as wanted.
    pub(crate) fn wait(&mut self, number: usize, what: &str, wanted: impl Fn(&Response) -> bool) {
        let address = self.http(number);
        until(&format!("node {number} is {what}"), || {
            self.nodes.process(number).unwrap().check_running().unwrap();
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
        std::fs::read_to_string(self.nodes.log(number)).unwrap_or_default()
    }

    /// Waits until a node's log has a complete line with `expected`, and returns the log. A background
    /// thread writes the log, so a line may appear after the reply to its request.
    pub(crate) fn wait_for_log(&self, number: usize, expected: &str) -> String {
        until(expected, || {
            self.log(number).split_once(expected).is_some_and(|(_, rest)| rest.contains('\n'))
        });
        self.log(number)
    }

    /// Sends SIGHUP, and waits until the node has logged `expected` once more.
    pub(crate) fn reload(&self, number: usize, expected: &str) {
        let count = || self.log(number).matches(expected).count();
        let before = count();
        self.signal(number, Signal::SIGHUP);
        until(expected, || count() > before);
    }

    pub(crate) fn signal(&self, number: usize, signal: Signal) {
        self.nodes.signal(number, signal).unwrap();
    }

    /// The status of a request that needs a token.
    pub(crate) fn status_with_token(&self, number: usize, token: &str) -> u16 {
        let headers = [("authorization", &*format!("Bearer {token}"))];
        Connection::open(self.http(number)).request("GET", "/v1/cluster", &headers, None).status
    }

    /// Runs `config --check` for a node.
    pub(crate) fn check(&self, number: usize) -> Output {
        let config = self.nodes.config(number);
        run(&["config", "--check", "--config", config.to_str().unwrap()])
    }

    /// Sends SIGKILL to a node if it runs, and waits until it has ended.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes.kill([number]).unwrap();
    }

    /// Sends SIGTERM, and returns how the node ended.
    pub(crate) fn terminate(&mut self, number: usize) -> ExitStatus {
        self.nodes.terminate(number).unwrap().child().wait().unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for number in self.nodes.numbers() {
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
