//! The content of the tiers.

use std::collections::BTreeSet;

use clap::CommandFactory;

use super::table::{Work, all as table};
use crate::{Arguments, Task};

fn selected(line: &str) -> anyhow::Result<Vec<String>> {
    let Task::Ci(options) = Task::of(&format!("ci {line}"))? else { unreachable!() };
    Ok(options.select(&table())?.iter().map(|check| check.name.clone()).collect())
}

#[test]
fn every_task_that_checks_something_belongs_to_a_tier() {
    let tools = ["setup", "ci", "fix", "replay", "cluster", "bench", "chart", "optimise"];
    // `test` includes a short run of `fuzz`, and `deploy` needs a host with a particular cgroup layout.
    let manual = ["fuzz", "deploy"];
    let table = table();
    for task in Arguments::command().get_subcommands().map(clap::Command::get_name) {
        let has_tier = table.iter().any(|check| check.step == task);
        assert_ne!(has_tier, tools.contains(&task) || manual.contains(&task), "{task}");
    }
}

#[test]
fn every_command_line_of_the_table_is_valid() {
    for check in table() {
        if let Work::Command(line) = check.work {
            Task::of(&line).expect(&line);
        }
    }
}

#[test]
fn the_gate_and_the_four_groups_run_each_check_once() {
    let tiers = ["", "--full protocol", "--full faults,limits", "--full release"];
    let names = tiers.map(|line| selected(line).unwrap()).concat();
    assert_eq!(names, selected("--full").unwrap());
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), table().len());
}

#[test]
fn the_gate_has_fixed_content() {
    let expected = "format, tidy, scripts, alerts, clippy, test, examples, sdk, openapi, clients, \
                    shop, browser, chaos mixed, chaos redis, chaos linearizable, regressions, \
                    seeds 1 to 300, seeds 1000001 to 1000100, seeds 5296001 to 5296040, \
                    seeds 1 to 40 with transactions";
    for line in ["", "--quick", "--minutes 0"] {
        assert_eq!(selected(line).unwrap().join(", "), expected, "{line}");
    }
}

#[test]
fn an_unknown_group_or_step_is_refused() {
    assert!(selected("--full fault").unwrap_err().to_string().contains("faults"));
    assert!(selected("--skip tests").unwrap_err().to_string().contains("no step named"));
    assert_eq!(selected("--full limits --skip soak").unwrap(), ["sweep"]);
}
