//! The sweep: sends every kind of request to the largest values, in every way that multiplies its cost.
//!
//! It fails if a node ends, outgrows its memory, is judged down, or lets a small get wait.
//! `docs/internals/testing.md` says how to run it, and lists its known misses.
//!
//! A *trial* sends one case in one way to a value in one state. It also fails if no client is answered
//! within a minute, or if the value cannot be restored for the next trial. The nodes have `sizing =
//! "fixed"`, so that the memory bound is the same on every host, and `threads = 1`. The small gets use
//! HTTP, Redis and QUIC in turn. In a virtual machine, most of a long wait can go to the kernel, which
//! takes up to 2 ms per MiB to clear fresh pages.
//!
//! The full tier uses cached values and a `limits.bytes_in_flight_max` of a 64th of the size, and
//! judges no time. Its node is the example `counted_node`, whose peak of allocated bytes takes the
//! place of resident memory.
//!
//! # Map, in reading order
//! - `options`: the command line. `cases`: one request for each command, route and native request.
//! - `stage`: the cluster, and its values in each state. `load`: sends a case in one way.
//! - `probe`: the small gets beside it. `meter`: the figures of the nodes. `native`: a bare native link.

mod cases;
mod load;
mod meter;
mod native;
mod options;
mod probe;
mod stage;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_testbed::redis::{from_redis_value, line};

use crate::console::{name_of, say, table};

pub use options::SweepOptions;

use cases::{Aftermath, Case};
use load::Load;
use meter::Meter;
use options::State;
use probe::{Probe, Wait};
use stage::{FIRST, Stage};

/// The time that the serving thread may compute while a small get waits.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The steps of commands in one turn. With more, that turn alone would take about as long.
const TURN_STEPS_MAX: u64 = 6_000_000;
/// The report shows so many of the worst trials, by each measure.
const SHOWN_MAX: usize = 5;

/// What one case has cost, sent in one way to a value in one state.
#[derive(Debug)]
struct Trial {
    name: String,
    /// The highest memory of any node.
    memory_bytes: u64,
    wait: Wait,
    /// The most steps of any turn, this trial's or an earlier one's.
    turn_steps: Option<u64>,
    errors: Vec<anyhow::Error>,
}

/// Runs the chosen trials on new clusters below `directory`, and prints the worst.
///
/// # Errors
/// If a request has no case, or a trial breaks a bound.
pub async fn run(options: &SweepOptions, directory: &Path) -> Result<()> {
    let all = cases::all();
    let chosen = options.cases(&all)?;
    let (mut trials, mut failures) = (Vec::new(), Vec::new());
    for state in options.states() {
        let name = name_of(state);
        let cases: Vec<&Case> = chosen.iter().copied().filter(|case| state.suits(case)).collect();
        if cases.is_empty() {
            continue;
        }
        let mut stage = Stage::start(options, state, &directory.join(&name)).await?;
        check_cases(&stage, &all).await?;
        if state == State::Versions {
            stage.make_versions(0, &cases).await?;
        }
        say!("{name}: {} cases on {} nodes", cases.len(), stage.cluster.members().len());
        let mut probe = Probe::connect(&stage).await?;
        for (number, case) in cases.into_iter().enumerate() {
            // The case before it may have deleted all keys.
            if state == State::Versions && case.aftermath() != Aftermath::None {
                stage.make_versions(number, &[case]).await?;
                probe = Probe::connect(&stage).await?;
            }
            for way in options.ways(state).into_iter().filter(|way| case.can_go(*way)) {
                let value = case.value.map_or_else(String::new, |value| format!("{value:?}, "));
                let name =
                    format!("{} ({})", case.name, format!("{value}{name}, {way:?}").to_lowercase());
                let target = match stage.prepare(number, case).await {
                    Ok(target) => target,
                    Err(error) => {
                        say!("  FAILED: the nodes do not recover: {error:#}");
                        failures.push(format!("before {name}: {error:#}"));
                        stage.restart().await?;
                        probe = Probe::connect(&stage).await?;
                        stage.prepare(number, case).await.with_context(|| name.clone())?
                    }
                };
                let load = Load { stage: &stage, case, target: &target, way };
                let trial = Trial::run(name, load, &probe).await?;
                let found = trial.failures(options);
                let (mebibytes, wait_ms) = trial.figures();
                say!("{}: {mebibytes} MiB, {wait_ms} ms", trial.name);
                found.iter().for_each(|failure| say!("  FAILED: {failure}"));
                // The next trials shall not fail for what this one has left behind.
                if trial.has_spoilt_nodes(options) {
                    stage.restart().await?;
                    probe = Probe::connect(&stage).await?;
                }
                failures.extend(found.iter().map(|failure| format!("{}: {failure}", trial.name)));
                trials.push(trial);
            }
        }
    }
    ensure!(!trials.is_empty(), "no chosen case suits the chosen states and ways");
    report(&mut trials);
    ensure!(failures.is_empty(), "the sweep failed\n{}", failures.join("\n"));
    say!("{} trials kept their bounds", trials.len());
    Ok(())
}

impl Trial {
    async fn run(name: String, load: Load<'_>, probe: &Probe) -> Result<Self> {
        let meter = Meter::start(load.stage)?;
        let work = async {
            load::send(load, &meter).await?;
            meter.finish().await
        };
        let (turn_steps, wait) = probe.beside(load.stage, work).await;
        let mut errors = Vec::new();
        Ok(Self {
            name,
            memory_bytes: or_note(meter.peak_bytes(), &mut errors),
            wait: or_note(wait, &mut errors),
            turn_steps: or_note(turn_steps, &mut errors),
            errors,
        })
    }

    /// The memory in MiB, and the wait in milliseconds.
    fn figures(&self) -> (u64, u128) {
        (self.memory_bytes >> 20, self.wait.cpu.as_millis())
    }

    fn failures(&self, options: &SweepOptions) -> Vec<String> {
        let ((mebibytes, wait_ms), protocol) = (self.figures(), self.wait.protocol);
        let memory = (self.memory_bytes > options.memory_bytes_max())
            .then(|| format!("a node took {mebibytes} MiB"));
        let wait = (self.wait.cpu > WAIT_MAX && !options.no_times)
            .then(|| format!("a small {protocol} get waited for {wait_ms} ms of CPU"));
        let steps = self.turn_steps.filter(|steps| *steps > TURN_STEPS_MAX);
        let steps = steps.map(|steps| format!("a turn took {steps} steps"));
        let errors = self.errors.iter().map(|error| format!("{error:#}"));
        errors.chain(memory).chain(wait).chain(steps).collect()
    }

    fn has_spoilt_nodes(&self, options: &SweepOptions) -> bool {
        !self.errors.is_empty()
            || self.memory_bytes > options.memory_bytes_max()
            || self.turn_steps > Some(TURN_STEPS_MAX)
    }
}

fn or_note<T: Default>(result: Result<T>, errors: &mut Vec<anyhow::Error>) -> T {
    result.map_err(|error| errors.push(error)).unwrap_or_default()
}

/// Fails if the node names a command or a route that has no case. A test does the same for native requests.
async fn check_cases(stage: &Stage, cases: &[Case]) -> Result<()> {
    let commands: Vec<String> =
        from_redis_value(stage.redis(FIRST, 0).await?.call(line("COMMAND LIST")).await?)?;
    let is_container =
        |name: &&String| commands.iter().any(|it| it.starts_with(&format!("{name}|")));
    let description: serde_json::Value =
        stage.http.get_json(stage.http_address()?, "/v1/openapi.json").await?;
    let paths = description["paths"].as_object().context("the description has no paths")?;
    let methods =
        paths.values().filter_map(serde_json::Value::as_object).flat_map(|path| path.values());
    let routes: Vec<&str> = methods.filter_map(|method| method["operationId"].as_str()).collect();
    ensure!(!commands.is_empty() && !routes.is_empty(), "the node names no command or no route");
    let covered: BTreeSet<&str> = cases.iter().map(|case| case.name).collect();
    let named =
        commands.iter().filter(|name| !is_container(name)).map(String::as_str).chain(routes);
    // A HEAD runs the handler of its GET.
    let missing: Vec<&str> =
        named.filter(|name| !covered.contains(name.trim_end_matches("_head"))).collect();
    ensure!(missing.is_empty(), "sweep/cases.rs has no case for {}", missing.join(", "));
    Ok(())
}

fn report(trials: &mut [Trial]) {
    trials.sort_by_key(|trial| trial.memory_bytes);
    show_last("most memory", trials);
    if let Some(steps) = trials.iter().filter_map(|trial| trial.turn_steps).max() {
        say!("the longest turn took {steps} steps");
    }
    trials.sort_by_key(|trial| trial.wait);
    show_last("longest wait", trials);
}

fn show_last(title: &str, trials: &[Trial]) {
    let rows = trials.iter().rev().take(SHOWN_MAX).map(|trial| {
        let (mebibytes, wait_ms) = trial.figures();
        format!("{}|{mebibytes}|{wait_ms}", trial.name.replace('|', " "))
    });
    table(&format!("{title}|MiB|wait, ms"), &Vec::from_iter(rows));
}
