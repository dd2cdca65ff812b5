//! Decides whether the history of one key is linearizable: whether each call can take effect at one
//! moment between its request and its answer, so that a single copy would give the same answers.
//!
//! | request | [`Action`] | [`Condition`] |
//! |---|---|---|
//! | get, `GET` | `Read` | `Always` |
//! | put, `SET` | `Put` | `Always` |
//! | `If-None-Match: *`, `SET NX` | `Put` | `Absent` |
//! | `If-Match` | `Put` or `Delete` | `Version` or `Present` |
//! | delete | `Delete` | `Always` |
//! | `DEL`, which says whether the key existed | `Delete` | `Present` |
//! | the release of a lock | `Delete` | `Value` |
//! | renewal | `Renew` | `Present` |
//! | `INCR` | `Increment` | `Always` |
//!
//! The search is fastest if each put has a value of its own, and counters have keys of their own.
//! Its cost doubles with each concurrent overwrite whose answer names no version.
//!
//! # Map
//! `call`: the history. `model`: the single copy. `plan`: prepares a history. `search`: tries the orders.

mod call;
mod model;
mod plan;
mod search;
#[cfg(test)]
mod tests;

pub use call::{Action, Answer, Call, Condition, End, Life, Shown};

use crate::history::seconds;
use plan::Plan;
use search::{Precision, Stop};

/// The steps that a search may take: some seconds' worth, and more for a long history.
const STEPS_AT_LEAST: u64 = 20_000_000;
const STEPS_PER_CALL: u64 = 20_000;
/// How many calls a finding lists under each heading.
const LINES_MAX: usize = 16;

/// Why a history has not passed. The text lists the calls around the place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Finding {
    /// No order of the calls explains the answers.
    #[error("the history is not linearizable: {0}")]
    NotLinearizable(String),
    /// The search could not judge the history. This is a failure too.
    #[error("the history could not be judged: {0}")]
    Undecided(String),
}

/// Checks the calls of one key, which is absent at first. They may come in any order, but their
/// times must be those of one clock. Returns how many of them were answered.
///
/// # Errors
/// The history is not linearizable, or the search has used up its budget.
pub fn check(calls: &[Call]) -> Result<u64, Finding> {
    check_within(calls, STEPS_AT_LEAST + STEPS_PER_CALL * calls.len() as u64)
}

fn check_within(calls: &[Call], mut steps: u64) -> Result<u64, Finding> {
    let plan = Plan::new(calls).map_err(Finding::Undecided)?;
    // A narrow search proves most good histories, and a generous one refutes most bad ones.
    let (mut precision, mut width) = (Precision::Cheapest(1), 1);
    loop {
        match search::run(&plan, precision, &mut steps) {
            Ok(()) if precision != Precision::Generous => {
                return Ok(calls.iter().filter_map(Call::answer).count() as u64);
            }
            Err(Stop::NoOrder { call, states, is_certain: true }) => {
                let states: Vec<_> = states.iter().take(4).map(ToString::to_string).collect();
                return Err(Finding::NotLinearizable(format!(
                    "the key was {}, and no order explains this call beside the others{}",
                    states.join(" or "),
                    surroundings(calls, &plan, call)
                )));
            }
            Err(Stop::OutOfSteps { call }) => {
                return Err(Finding::Undecided(format!(
                    "the search has used up its budget; give a key fewer clients{}",
                    surroundings(calls, &plan, call)
                )));
            }
            Err(_) if width == 1 => precision = Precision::Generous,
            Ok(()) | Err(_) => {
                width *= 4;
                precision = Precision::Cheapest(width);
            }
        }
    }
}

/// The call at which a search has stopped, and the last calls that had begun by then.
fn surroundings(calls: &[Call], plan: &Plan, index: usize) -> String {
    let stuck = &calls[index];
    let now = plan.calls[index].answer().map_or(stuck.invoked, |answer| answer.at);
    let mut begun: Vec<&Call> = calls.iter().filter(|call| call.invoked <= now).collect();
    begun.sort_by_key(|call| call.answer().map_or(call.invoked, |answer| answer.at));
    let last = |is_wanted: fn(&Call) -> bool| -> String {
        let wanted: Vec<_> = begun.iter().filter(|call| is_wanted(call)).collect();
        let skipped = wanted.len().saturating_sub(LINES_MAX);
        wanted[skipped..].iter().map(|call| format!("\n  {call}")).collect()
    };
    format!(
        "\n  {stuck}\nthe last writes that began by {}:{}\nthe last reads and failed conditions:{}\n\
         the last writes that were refused, or have an unknown outcome:{}",
        seconds(now),
        last(|call| call.answer().is_some() && !call.only_reads()),
        last(|call| call.answer().is_some() && call.only_reads()),
        last(|call| call.answer().is_none() && !call.only_reads()),
    )
}
