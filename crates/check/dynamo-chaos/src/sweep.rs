//! The sweep: sends every kind of request to the largest values, in every way that multiplies its cost.
//!
//! It fails if a node ends, outgrows its memory, is judged down, or lets a small get wait.
//! `docs/internals/sweep.md` describes it.
//!
//! # Map, in reading order
//! - `options`: the command line. `cases`: one request for each command, route and native request.
//! - `stage`: the cluster, and its values in each state. `load`: sends a case in one way.
//! - `probe`: the small gets beside it.

mod cases;
mod load;
mod options;
mod probe;
mod stage;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;

use crate::drill::console::{say, table};
use crate::redis::{from_redis_value, line};

pub use options::SweepOptions;

use cases::Case;
use options::{State, Way};
use stage::Stage;

/// The resident memory that a node with default settings may reach.
const MEMORY_BYTES_MAX: u64 = 2 << 30;
/// The time that the serving thread may compute while a small get waits.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The report shows so many of the worst trials, by each measure.
const SHOWN_MAX: usize = 5;

/// What one case has cost, sent in one way to a value in one state.
#[derive(Debug)]
struct Trial {
    name: String,
    /// The highest resident memory of any node.
    memory_bytes: u64,
    wait: Duration,
}

/// Runs the chosen trials on new clusters below `directory`, and prints the worst.
///
/// # Errors
/// If a request has no case, or a trial breaks a bound.
pub async fn run(options: &SweepOptions, directory: &Path) -> Result<()> {
    let all = cases::all();
    let chosen: Vec<&Case> = all.iter().filter(|case| options.includes(case.name)).collect();
    ensure!(!chosen.is_empty(), "no case has such a name");
    let (mut trials, mut failures) = (Vec::new(), Vec::new());
    for state in options.states() {
        let name = state.to_possible_value().expect("none is hidden").get_name().to_owned();
        let mut stage = Stage::start(options, state, &directory.join(&name)).await?;
        check_cases(&stage, &all).await?;
        let cases: Vec<&Case> = chosen.iter().copied().filter(|case| state.suits(case)).collect();
        if state == State::Versions {
            stage.make_versions(&cases).await?;
        }
        say!("{name}: {} cases on {} nodes", cases.len(), stage.nodes());
        for (number, case) in cases.into_iter().enumerate() {
            for way in options.ways(state).into_iter().filter(|way| case.can_go(*way)) {
                let name = format!("{} {way:?} {name}", case.name).to_lowercase();
                let trial =
                    try_case(&mut stage, (number, case), way, name.clone()).await.context(name)?;
                let found = trial.failures(options);
                say!(
                    "{}: {} MiB, {} ms",
                    trial.name,
                    trial.memory_bytes >> 20,
                    trial.wait.as_millis()
                );
                failures.extend(found);
                trials.push(trial);
            }
        }
        stage.check_nobody_was_down().await.with_context(|| name.clone())?;
    }
    ensure!(!trials.is_empty(), "no chosen case suits the chosen states and ways");
    report(&mut trials);
    ensure!(failures.is_empty(), "the sweep failed\n{}", failures.join("\n"));
    say!("{} trials kept their bounds", trials.len());
    Ok(())
}

async fn try_case(
    stage: &mut Stage,
    (number, case): (usize, &Case),
    way: Way,
    name: String,
) -> Result<Trial> {
    let target = stage.prepare(number, case).await?;
    stage.reset_peaks()?;
    let (sent, wait) = probe::beside(stage, load::send(stage, case, &target, way)).await;
    let memory_bytes = stage.peak_memory_bytes()?;
    sent?;
    Ok(Trial { name, memory_bytes, wait: wait? })
}

impl Trial {
    fn failures(&self, options: &SweepOptions) -> Vec<String> {
        let Self { name, memory_bytes, wait } = self;
        let memory = (*memory_bytes > MEMORY_BYTES_MAX)
            .then(|| format!("{name}: a node took {} MiB", memory_bytes >> 20));
        let wait = (*wait > WAIT_MAX && !options.no_times)
            .then(|| format!("{name}: a small get waited for {} ms of CPU", wait.as_millis()));
        memory.into_iter().chain(wait).collect()
    }
}

/// Fails if the node names a command or a route that has no case. A test does the same for native requests.
async fn check_cases(stage: &Stage, cases: &[Case]) -> Result<()> {
    let commands: Vec<String> =
        from_redis_value(stage.redis().await?.call(line("COMMAND LIST")).await?)?;
    let is_container =
        |name: &&String| commands.iter().any(|it| it.starts_with(&format!("{name}|")));
    let description: serde_json::Value =
        stage.http.get_json(stage.http_address(), "/v1/openapi.json").await?;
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
    let row = |trial: &Trial| {
        let name = trial.name.replace('|', " ");
        format!("{name}|{}|{}", trial.memory_bytes >> 20, trial.wait.as_millis())
    };
    trials.sort_by_key(|trial| trial.memory_bytes);
    table(
        "most memory|MiB|wait, ms",
        &Vec::from_iter(trials.iter().rev().take(SHOWN_MAX).map(row)),
    );
    trials.sort_by_key(|trial| trial.wait);
    table(
        "longest wait|MiB|wait, ms",
        &Vec::from_iter(trials.iter().rev().take(SHOWN_MAX).map(row)),
    );
}
