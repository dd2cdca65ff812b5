//! Runs a row on a store until its throughput stops improving and its JIT compilers are nearly idle.

use std::time::Duration;

use anyhow::Result;
use dynamo_bench::process_cpu;
use dynamo_testbed::clock;

use super::bulk;
use super::contender::Contender;
use super::rows::Row;
use crate::callers::{Extent, Traffic};
use crate::servers::{Kind, Servers};

/// The duration of one throughput sample.
const WINDOW: Duration = Duration::from_secs(4);
/// Throughput has levelled off if this many windows fail to beat the best earlier window by [`GAIN_MIN`].
const FLAT_WINDOWS: usize = 3;
const GAIN_MIN: f64 = 1.03;
/// The compilers count as idle if together they use less than this share of one core.
const IDLE_COMPILER_SHARE: f64 = 0.1;
/// At full load on a small machine, the request threads starve the compiler threads. A load with this
/// many clients keeps the methods hot, and leaves the compilers enough CPU time.
const LIGHT_CLIENTS: u32 = 2;

/// Returns whether the store warmed up within `--warm-up`.
pub(super) async fn run(store: &mut Contender<'_>, row: Row) -> Result<bool> {
    let (options, name) = (store.options, store.servers.name);
    let (began, mut rates, driver) = (clock::now(), Vec::new(), store.driver(row).await?);
    let mut seed = u64::MAX;
    let mut window = |clients| {
        seed -= 1;
        Traffic { clients, ..options.traffic(row.operations, Extent::For(WINDOW), seed) }
    };
    let mut is_warm = false;
    while !is_warm && clock::now() - began < options.warm_up {
        let (step_began, before) = (clock::now(), compiler_cpu(&store.servers)?);
        if store.servers.kind == Kind::Cassandra {
            bulk::play(store, row, &driver, window(LIGHT_CLIENTS)).await?;
        }
        let rate = bulk::play(store, row, &driver, window(options.clients)).await?.throughput();
        let compiling = compiler_cpu(&store.servers)?.saturating_sub(before);
        let share = compiling.div_duration_f64(clock::now() - step_began);
        println!("warm-up: {name:<9} {rate:>6.0}/s, JIT {:.0} % CPU", share * 100.0);
        rates.push(rate);
        is_warm = has_levelled_off(&rates) && share < IDLE_COMPILER_SHARE;
    }
    Ok(is_warm)
}

/// The CPU time of all HotSpot compiler threads. It is zero for a store without a JVM.
fn compiler_cpu(servers: &Servers) -> Result<Duration> {
    let mut total = Duration::ZERO;
    for process in servers.process_ids() {
        for entry in fs_err::read_dir(format!("/proc/{process}/task"))? {
            let thread = format!("{process}/task/{}", entry?.file_name().display());
            // A thread may exit at any time. Linux truncates its name to 15 bytes.
            let name = fs_err::read_to_string(format!("/proc/{thread}/comm")).unwrap_or_default();
            if name.contains("CompilerThre") {
                total += process_cpu::of_process(&thread).unwrap_or_default();
            }
        }
    }
    Ok(total)
}

fn has_levelled_off(rates: &[f64]) -> bool {
    let best = |rates: &[f64]| rates.iter().copied().fold(0.0, f64::max);
    let (earlier, recent) = rates.split_at(rates.len().saturating_sub(FLAT_WINDOWS));
    best(recent) < best(earlier) * GAIN_MIN
}

#[cfg(test)]
mod tests {
    use super::has_levelled_off;

    #[test]
    fn throughput_levels_off_after_three_windows_without_a_gain() {
        assert!(has_levelled_off(&[50.0, 100.0, 102.0, 90.0, 101.0]));
        assert!(!has_levelled_off(&[100.0; 3]), "too few windows");
        assert!(!has_levelled_off(&[100.0, 102.0, 104.0, 106.0]), "small gains add up");
        assert!(!has_levelled_off(&[100.0, 120.0, 90.0, 90.0]), "a recent gain");
        assert!(!has_levelled_off(&[0.0; 5]), "nothing succeeded");
    }
}
