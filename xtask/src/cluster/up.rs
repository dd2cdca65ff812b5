//! `up` and `restart`: makes the cluster, starts nodes, waits for them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use dynamo_testbed::process::log_end;

use super::description::{HTTP_BASE, Programs};
use super::directory::{Directory, Locked};
use super::process::{Process, State};
use super::sites::{self, Sites};
use super::{Description, http, redis, stop};
use crate::console::{or_dash, progress, say, table};
use crate::programs::{COMMAND, NODE};
use crate::setup::toolchain::provide;
use crate::workspace::{Workspace, must_succeed};
use crate::{clock, programs};

const THREADS: &str = "DYNAMO_THREADS";
/// A node takes a second thread from this many cores on, but cannot know that it shares them.
const CORES_FOR_THREADS: usize = 4;

const NODES: u32 = 5;
const REPLICATION: u32 = 3;
const ROUND_TRIP_MS: u64 = 40;
const PARTITIONS: u32 = 1024;
const QUIC_BASE: u16 = 7100;

/// Which programs to start, and how long to wait for them.
#[derive(Debug, clap::Args)]
pub(super) struct Launch {
    /// The Cargo profile of the nodes [default: what the last `up` ran, else release].
    #[arg(long)]
    profile: Option<String>,
    /// Run `dynamo-node` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "profile")]
    binaries: Option<PathBuf>,
    /// How long to wait for the nodes, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u64,
}

impl Launch {
    /// Returns the directory of the programs, after building them if they come from the workspace.
    pub(super) fn programs(&self, workspace: &Workspace, directory: &Directory) -> Result<PathBuf> {
        match self.choose(directory)? {
            Programs::Profile(profile) => programs::build(workspace, &[NODE, COMMAND], &profile),
            Programs::Binaries(path) if path.join("dynamo-node").is_file() => Ok(path),
            Programs::Binaries(path) => bail!(
                "there is no dynamo-node in {}; choose other programs with --binaries or --profile",
                path.display()
            ),
        }
    }

    /// The programs that the options name, or else those of the cluster.
    fn choose(&self, directory: &Directory) -> Result<Programs> {
        Ok(match (&self.binaries, &self.profile) {
            (Some(path), _) => {
                Programs::Binaries(path.canonicalize().context("--binaries names no directory")?)
            }
            (None, Some(profile)) => Programs::Profile(profile.clone()),
            (None, None) => {
                directory.read()?.and_then(|it| it.description.programs).unwrap_or_default()
            }
        })
    }

    pub(super) fn patience(&self) -> Duration {
        Duration::from_secs(self.wait)
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// How many nodes [default: 5, or 2 in each site].
    #[arg(long)]
    nodes: Option<u32>,
    /// Replicas of each key [default: 3, or 4 in two sites].
    #[arg(long)]
    replication: Option<u32>,
    /// Partitions of the ring, a power of two [default: 1024].
    #[arg(long)]
    partitions: Option<u32>,
    /// The address that all nodes bind [default: 127.0.0.1].
    #[arg(long)]
    host: Option<IpAddr>,
    /// Node I listens for peers and native clients on this port plus I [default: 7100].
    #[arg(long)]
    quic_base: Option<u16>,
    /// Node I serves HTTP on this port plus I [default: 8100].
    #[arg(long)]
    http_base: Option<u16>,
    /// Node I serves Redis clients on this port plus I; a later `up` may change it for the nodes that
    /// it starts [default: 6400, moved as far as --http-base].
    #[arg(long)]
    redis_base: Option<u16>,
    /// Serve HTTPS instead, with certificates of the cluster's authority.
    #[arg(long)]
    https: bool,
    /// Deal the nodes out to this many sites, with a slow network between them.
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=8))]
    sites: Option<u32>,
    /// The round trip between sites; a later `up` may change it [default: 40ms].
    #[arg(long, value_name = "TIME", requires = "sites", value_parser = sites::round_trip_ms)]
    round_trip: Option<u64>,
    #[command(flatten)]
    launch: Launch,
}

impl Options {
    /// The description of a new cluster.
    fn description(&self) -> Description {
        let nodes = self.nodes.unwrap_or(self.sites.map_or(NODES, |sites| 2 * sites));
        // Two sites need an even number of copies, or one of them would have a single one.
        let replication = if self.sites == Some(2) { nodes.min(4) } else { REPLICATION };
        let round_trip_ms = self.round_trip.unwrap_or(ROUND_TRIP_MS);
        Description {
            nodes,
            added: 0,
            removed: BTreeSet::new(),
            replication: self.replication.unwrap_or(replication),
            partitions: self.partitions.unwrap_or(PARTITIONS),
            host: self.host.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            quic_base: self.quic_base.unwrap_or(QUIC_BASE),
            http_base: self.http_base.unwrap_or(HTTP_BASE),
            redis_base: self.redis_base,
            https: self.https,
            sites: self.sites.map(|count| Sites::new(count, round_trip_ms)),
            complete: false,
            programs: None,
        }
    }

    /// Refuses options that contradict the existing cluster.
    fn check_against(&self, found: &Description) -> Result<()> {
        let members = u32::try_from(found.members().len()).unwrap_or(u32::MAX);
        // `--nodes` may name the original number of nodes or the current one.
        let nodes = self.nodes.filter(|wanted| *wanted != found.nodes);
        let wanted = [
            ("--nodes", nodes, members),
            ("--replication", self.replication, found.replication),
            ("--partitions", self.partitions, found.partitions),
            ("--sites", self.sites, found.sites.as_ref().map_or(1, |sites| sites.count)),
            ("--quic-base", self.quic_base.map(u32::from), found.quic_base.into()),
            ("--http-base", self.http_base.map(u32::from), found.http_base.into()),
        ];
        for (option, wanted, found) in wanted {
            if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
                bail!(
                    "the existing cluster has {option} {found}, not {wanted}; omit the \
                     option, or `cargo xtask cluster wipe` it first"
                );
            }
        }
        if self.https && !found.https {
            bail!("the existing cluster serves plain HTTP; `cargo xtask cluster wipe` it first");
        }
        if let Some(wanted) = self.host.filter(|wanted| *wanted != found.host) {
            bail!("the existing cluster has --host {}, not {wanted}", found.host);
        }
        Description { redis_base: self.redis_base, ..found.clone() }.check()
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct RestartOptions {
    /// The node's number.
    node: u32,
    #[command(flatten)]
    launch: Launch,
}

/// Makes the cluster if there is none, starts what is missing, waits until all are ready.
pub(super) fn run(workspace: &Workspace, directory: &Directory, options: &Options) -> Result<()> {
    // Check the options before the build, which may take minutes.
    match directory.read()?.map(|found| found.description).filter(|found| found.complete) {
        Some(found) => options.check_against(&found)?,
        None => options.description().check()?,
    }
    let programs = options.launch.programs(workspace, directory)?;
    let chosen = options.launch.choose(directory)?;
    let mut cluster = directory.lock_or_begin(options.description())?;
    options.check_against(&cluster.description)?;
    cluster.description.programs = Some(chosen);
    cluster.description.redis_base = options.redis_base.or(cluster.description.redis_base);
    if let Some((sites, round_trip_ms)) = cluster.description.sites.as_mut().zip(options.round_trip)
    {
        sites.round_trip_ms = round_trip_ms;
    }
    cluster.save()?;
    if !cluster.description.complete {
        initialise(&mut cluster, &programs)?;
    }
    sites::connect(workspace, &cluster)?;
    let mut started = Vec::new();
    for node in cluster.description.members() {
        match cluster.state(node)? {
            State::Paused => bail!(
                "node {node} is paused; resume it with `cargo xtask cluster resume {node}{}`",
                directory.option()
            ),
            State::Running => {}
            State::Dead => started.push((node, start(&cluster, node, &programs)?)),
        }
    }
    let (members, patience) = (cluster.description.members(), options.launch.patience());
    let unready = wait_for_answers(&cluster, &mut started, members, "/readyz", patience)?;
    if let Some(first) = unready.first() {
        bail!(
            "after {} s these nodes are not ready: {unready:?}; the log of node {first} is {}",
            patience.as_secs(),
            cluster.node(*first).join("log").display()
        );
    }
    print_cluster(&cluster, &programs, directory);
    Ok(())
}

/// Stops a node if it runs, starts it, and waits until it serves HTTP: its peers may be down.
pub(super) fn restart(
    workspace: &Workspace,
    directory: &Directory,
    options: &RestartOptions,
) -> Result<()> {
    directory.existing()?.check_node(options.node)?;
    let programs = options.launch.programs(workspace, directory)?;
    let cluster = directory.lock()?;
    let node = cluster.check_node(options.node)?;
    stop::terminate(&cluster, &[node])?;
    sites::connect(workspace, &cluster)?;
    serve(&cluster, node, &programs, &options.launch, directory)?;
    say(&format!("node {node} serves {}", cluster.server(node)));
    Ok(())
}

/// Starts a node and waits until it serves HTTP.
pub(super) fn serve(
    cluster: &Locked,
    node: u32,
    programs: &Path,
    launch: &Launch,
    directory: &Directory,
) -> Result<()> {
    let started = &mut [(node, start(cluster, node, programs)?)];
    if !wait_for_answers(cluster, started, vec![node], "/healthz", launch.patience())?.is_empty() {
        bail!(
            "node {node} does not serve {}/healthz after {} s; see `cargo xtask cluster \
             logs {node}{}`",
            cluster.server(node),
            launch.wait,
            directory.option()
        );
    }
    Ok(())
}

/// Lets the node program make identities, certificates and configuration.
fn initialise(cluster: &mut Locked, programs: &Path) -> Result<()> {
    let Description { nodes, replication, partitions, host, quic_base, http_base, .. } =
        cluster.description;
    progress(&format!("making a cluster of {nodes} nodes in {}", cluster.path().display()));
    let line = format!(
        "init --nodes {nodes} --replication {replication} --partitions {partitions} \
         --quic-base {quic_base} --http-base {http_base} --host {host}"
    );
    let zones = cluster.description.sites.as_ref().map(|sites| sites.zones().join(","));
    write_files(cluster, programs, &line, zones.as_deref().map(|zones| ["--zones", zones]))?;
    cluster.description.complete = true;
    cluster.save()
}

/// Runs a subcommand of `dynamo-node` on the cluster's directory. Spaces separate the words of `line`,
/// but the value of `option` may contain them.
pub(super) fn write_files(
    cluster: &Locked,
    programs: &Path,
    line: &str,
    option: Option<[&str; 2]>,
) -> Result<()> {
    let mut node = Command::new(programs.join(NODE.1));
    node.args(line.split(' ')).args(option.into_iter().flatten()).arg("--dir").arg(cluster.path());
    // Hide its instructions for the next steps, since this task takes them.
    must_succeed(node.stdout(Stdio::null()))
}

fn start(cluster: &Locked, node: u32, programs: &Path) -> Result<Child> {
    check_ports(&cluster.description, node)?;
    let directory = cluster.node(node);
    let config = directory.join("dynamo.toml");
    if !config.is_file() {
        bail!("node {node} has no {}; wipe the cluster and make it again", config.display());
    }
    if cluster.description.https {
        provide(&[http::CURL])?;
        turn_on_https(&config)?;
    }
    let program = programs.join("dynamo-node");
    let variables = variables(&cluster.description, node, &config, &program)?;
    let arguments = ["run".as_ref(), "--config".as_ref(), config.as_path()];
    let (log, pid_file) = (directory.join("log"), directory.join("pid"));
    let started = Process::start(&program, &arguments, variables, &log, &pid_file);
    Ok(started.with_context(|| format!("cannot start node {node}"))?.1)
}

/// The settings that a node gets through its environment.
fn variables(
    description: &Description,
    node: u32,
    config: &Path,
    program: &Path,
) -> Result<Vec<(&'static str, String)>> {
    // Older releases lack these settings, and the oldest refuses a variable that it does not know.
    let known = Command::new(program).args(["config", "--explain"]).output();
    let known = known.with_context(|| format!("cannot run {}", program.display()))?;
    let knows = |variable| String::from_utf8_lossy(&known.stdout).contains(variable);
    let home = config.with_file_name("");
    let mut variables =
        Vec::from_iter(redis::choose(description, node, &home, knows("DYNAMO_REDIS_ADDRESS"))?);
    if description.sites.is_some() {
        variables.push(("DYNAMO_LISTEN", sites::behind_proxy(description, node).to_string()));
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let is_chosen = std::env::var_os(THREADS).is_some()
        || fs_err::read_to_string(config)?.lines().any(|line| line.starts_with("threads"));
    if knows(THREADS) && !is_chosen && cores < CORES_FOR_THREADS * description.members().len() {
        variables.push((THREADS, "1".to_owned()));
    }
    Ok(variables)
}

/// Names the certificate that `dynamo-node` has made for HTTPS, unless the file does so already.
fn turn_on_https(config: &Path) -> Result<()> {
    let table = "\n[http.tls]\ncertificate = \"identity/https-certificate.pem\"\n\
                 key = \"identity/https-key.pem\"\n";
    let text = fs_err::read_to_string(config)?;
    if !text.contains("\n[http.tls]") {
        fs_err::write(config, text + table)?;
    }
    Ok(())
}

/// Names a port that is taken, and the option that avoids it, before the node fails to bind.
fn check_ports(description: &Description, node: u32) -> Result<()> {
    let http = description.http(node);
    let quic = match description.sites {
        Some(_) => sites::behind_proxy(description, node),
        None => description.quic(node),
    };
    let check = |address, option, bound: io::Result<()>| match bound {
        Err(error) if error.kind() == ErrorKind::AddrInUse => bail!(
            "node {node} needs {address}, which another program has taken; stop that, or make the \
             cluster elsewhere with {option}"
        ),
        bound => bound.with_context(|| format!("node {node} cannot bind {address}")),
    };
    check(http, "--http-base", TcpListener::bind(http).map(drop))?;
    check(quic, "--quic-base", UdpSocket::bind(quic).map(drop))
}

/// Waits until the `waiting` nodes answer a path with 200, and returns those that do not in time.
/// Fails at once if a node that was just started ends.
fn wait_for_answers(
    cluster: &Locked,
    started: &mut [(u32, Child)],
    mut waiting: Vec<u32>,
    path: &str,
    patience: Duration,
) -> Result<Vec<u32>> {
    let answer = clock::wait_for(patience, || {
        for (node, child) in started.iter_mut() {
            if !matches!(child.try_wait(), Ok(None)) {
                let log = log_end(&cluster.node(*node).join("log"));
                return Some(Err(anyhow!("node {node} died while starting; {log}")));
            }
        }
        waiting.retain(|node| http::status(&cluster.server(*node), path) != Some(200));
        waiting.is_empty().then_some(Ok(()))
    });
    answer.transpose()?;
    Ok(waiting)
}

fn print_cluster(cluster: &Locked, programs: &Path, directory: &Directory) {
    let description = &cluster.description;
    let members = description.members();
    let row = |&node: &u32| {
        let (home, http, quic) = (cluster.node(node), cluster.server(node), description.quic(node));
        let (redis, log) = (or_dash(redis::address(&home)), short(&home.join("log")));
        [node.to_string(), http.to_string(), quic.to_string(), redis, log]
    };
    table(["node", "http", "quic", "redis", "log"], members.iter().map(row));
    sites::print(description);
    let (Some(first), Some(last)) = (members.first(), members.last()) else { return };
    let (first, last_http) = (cluster.server(*first), cluster.server(*last));
    let trusting = |authority: &PathBuf| format!("curl --cacert {}", short(authority));
    let curl = first.authority.as_ref().map_or_else(|| "curl".to_owned(), trusting);
    say(&format!(
        "
All {nodes} nodes are ready. Try:

  {curl} -i -X PUT -H 'content-type: text/plain' -d hello {first}/v1/kv/demo/greeting
  {curl} -i {last_http}/v1/kv/demo/greeting
  {curl} -s {first}/v1/cluster
",
        nodes = members.len()
    ));
    if let Some(address) = members.iter().find_map(|node| redis::address(&cluster.node(*node))) {
        say(&format!("  redis-cli -h {} -p {} INCR visits\n", address.ip(), address.port()));
    }
    let dynamo = programs.join("dynamo");
    if dynamo.is_file() {
        // The command finds the usual cluster by itself.
        let usual = directory.option().is_empty();
        let config = short(&cluster.path().join("client/client.toml"));
        let config = if usual { String::new() } else { format!(" --config {config}") };
        for line in ["put demo greeting 'hello again'", "get demo greeting", "cluster"] {
            say(&format!("  {}{config} {line}", short(&dynamo)));
        }
        say("");
    }
    let (kill, restart) = (format!("kill {last}"), format!("restart {last}"));
    let of_sites = description.sites.iter().flat_map(|_| ["cut", "heal"]);
    for command in [&*kill, &*restart].into_iter().chain(of_sites).chain(["status", "down"]) {
        say(&format!("  cargo xtask cluster {command}{}", directory.option()));
    }
    say(&format!("\nWatch the cluster at {first}/"));
}

/// A path relative to the current directory, if it lies below that.
fn short(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}
