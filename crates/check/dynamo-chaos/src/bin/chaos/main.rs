//! `chaos`: runs scenarios against real nodes and fails if a promise is broken or cannot be judged.
//!
//! ```text
//! chaos --node target/debug/dynamo-node                        all scenarios, 30 s each
//! chaos --node … --scenario pause --seconds 120 --seed 7       one of them, longer, with another seed
//! chaos --node … --scenario upgrade --old DIRECTORY            with programs of the last release
//! ```
#![expect(clippy::print_stdout, reason = "the report is what this program is for")]

mod arguments;
mod console;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use dynamo_chaos::program::{RunDirectory, complain, run_on};
use dynamo_chaos::run;
use dynamo_chaos::scenario::{RunOptions, Scenario, Schedule};
use dynamo_chaos::verdict::Verdict;
use tokio::runtime::Builder;

use arguments::Arguments;

fn main() -> ExitCode {
    // The kernel kills each node when the thread that started it ends. Nodes are therefore started
    // only on a thread that lasts for the whole run, never in spawned tasks.
    run_scenarios(&Arguments::parse())
}

/// Runs the requested scenarios.
///
/// `long-life` mostly waits, demands no latency, and has addresses of its own. So it runs beside the
/// others. It gets its own thread, because its blocking steps would hold up their proxy.
fn run_scenarios(arguments: &Arguments) -> ExitCode {
    let (beside, in_turn): (Vec<Scenario>, Vec<Scenario>) =
        arguments.scenario.0.iter().copied().partition(|it| it.schedule == Schedule::Concurrent);
    let run = |scenarios| run_on(Builder::new_current_thread(), run_in_turn(arguments, scenarios));
    std::thread::scope(|scope| {
        let beside = scope.spawn(|| run(&beside));
        let codes = [run(&in_turn), beside.join().unwrap_or(ExitCode::FAILURE)];
        codes.into_iter().find(|code| *code != ExitCode::SUCCESS).unwrap_or(ExitCode::SUCCESS)
    })
}

/// Runs scenarios, and stops at the first that fails.
async fn run_in_turn(arguments: &Arguments, scenarios: &[Scenario]) -> Result<ExitCode> {
    let absolute = |path: &PathBuf| {
        path.canonicalize().with_context(|| format!("there is no {}", path.display()))
    };
    let mut checked: BTreeMap<&'static str, u64> = BTreeMap::new();
    for scenario in scenarios {
        let is_one_of_all = arguments.scenario.0.len() > 1;
        if scenario.schedule == Schedule::WithRelease && arguments.old.is_none() && is_one_of_all {
            println!("{}: left out, because --old is not set", scenario.name);
            continue;
        }
        let mut directory =
            RunDirectory::new(&arguments.dir, scenario.name, arguments.seed, arguments.keep)?;
        let options = RunOptions {
            scenario: *scenario,
            seed: arguments.seed,
            time: arguments.time(scenario),
            program: absolute(&arguments.node())?,
            old_programs: arguments.old.as_ref().map(absolute).transpose()?,
            directory: directory.path.clone(),
            wipes: arguments.wipe,
            convergence: arguments.converge,
            restarts: arguments.restarts,
            redis_database: arguments.redis_database,
            full: arguments.full,
            nodes: arguments.nodes,
            faults: arguments.faults.clone(),
        };
        println!("{}: {}", scenario.name, scenario.about);
        let report = run::run(&options).await;
        // Keep the files of a failed run, because the logs may explain the failure.
        let held = matches!(&report, Ok(report) if report.judgement.verdict() == Verdict::Held);
        directory.keep |= !held;
        let report = report.with_context(|| {
            format!("{}; files in {}", arguments.again(scenario), directory.path.display())
        })?;
        // The lines of two reports must not mix.
        let _whole = std::io::stdout().lock();
        console::report(arguments, scenario, &report);
        if !held {
            console::failure(arguments, scenario, &report, &directory.path);
            return Ok(ExitCode::FAILURE);
        }
        for (name, facts) in &report.judgement.checked {
            *checked.entry(name).or_default() += facts;
        }
    }
    if let Some((name, _)) = checked.iter().find(|(_, facts)| **facts == 0)
        && scenarios.len() > 1
    {
        complain(&format!("{name} found nothing to look at in any scenario"));
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}
