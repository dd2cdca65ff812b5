//! The options and the reports of valgrind's tools callgrind and DHAT.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

/// Where allocations enter mimalloc from Rust, and glibc from RocksDB. Growth counts too.
const ALLOCATORS: [&str; 6] =
    ["mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned", "malloc", "calloc", "realloc"];

const CLOCKS: [&str; 2] = ["clock_gettime", "gettimeofday"];

/// The option that names the pipes between valgrind and `vgdb`.
pub(super) fn pipes(output: &Path) -> String {
    format!("--vgdb-prefix={}", output.join("pipe").display())
}

/// Counts from the command `instrumentation on`, and writes `ID.NUMBER` at each `dump`.
pub(super) fn callgrind(output: &Path) -> Vec<String> {
    let fixed = "--tool=callgrind --instr-atstart=no --collect-systime=yes \
                 --compress-strings=no --compress-pos=no";
    let file = format!("--callgrind-out-file={}/%p", output.display());
    fixed.split(' ').map(str::to_owned).chain([pipes(output), file]).collect()
}

/// Writes `ID.log` when the process ends.
pub(super) fn dhat(output: &Path) -> Vec<String> {
    let fixed = "--tool=dhat --mode=copy --num-callers=1 --vgdb=no --dhat-out-file=/dev/null";
    let log = format!("--log-file={}/%p.log", output.display());
    fixed.split(' ').map(str::to_owned).chain([log]).collect()
}

/// Reads and removes the latest dump of a process.
pub(super) fn take_dump(output: &Path, id: u32) -> Result<String> {
    for entry in fs_err::read_dir(output)? {
        let path = entry?.path();
        // The file without a number stays empty until the process ends.
        if path.extension().is_some() && path.file_stem() == Some(id.to_string().as_ref()) {
            let dump = fs_err::read_to_string(&path)?;
            fs_err::remove_file(path)?;
            return Ok(dump);
        }
    }
    anyhow::bail!("callgrind has written no dump of process {id}")
}

/// The sums over dumps of callgrind.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub(super) instructions: u64,
    pub(super) system_calls: u64,
    pub(super) allocations: u64,
}

impl Profile {
    pub(super) fn add(&mut self, dump: &str) -> Result<()> {
        let number =
            |line: &str, place| line.split(' ').nth(place).map_or(Ok(0), str::parse::<u64>);
        ensure!(dump.contains("\nevents: Ir sysCount"), "a dump has other events than expected");
        ensure!(dump.contains("\ntotals: "), "a dump is incomplete");
        let (mut function, mut callee, mut lines) = ("", "", dump.lines());
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some(("fn", name)) => function = name,
                Some(("cfn", name)) => callee = name,
                Some(("calls", count)) => {
                    self.allocations += u64::from(ALLOCATORS.contains(&callee)) * number(count, 0)?;
                    // The next line repeats the callee's costs.
                    lines.next();
                }
                // Costs follow a position, and zeros at the end are left out.
                None if line.starts_with(|first: char| first.is_ascii_digit()) => {
                    self.instructions += number(line, 1)?;
                    // Only under valgrind does reading a clock enter the kernel.
                    let reads_clock = CLOCKS.iter().any(|clock| function.contains(clock));
                    self.system_calls += u64::from(!reads_clock) * number(line, 2)?;
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}

/// The bytes that a process has passed to `memcpy` and its relatives. Short copies are inlined, and
/// count as instructions only.
pub(super) fn copied_bytes(output: &Path, id: u32) -> Result<u64> {
    let log = fs_err::read_to_string(output.join(format!("{id}.log")))?;
    total_of(&log).with_context(|| format!("DHAT reports no total: {log}"))
}

fn total_of(log: &str) -> Option<u64> {
    log.split_once("Total:")?.1.split_whitespace().next()?.replace(',', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_gives_its_own_costs_and_the_calls_of_allocators() {
        let dump = "version: 1\nevents: Ir sysCount sysTime\nfn=main\n0 5 3\ncfn=mi_malloc_aligned\n\
                    calls=7 0 \n0 70\ncfn=mi_free\ncalls=7 0 \n0 20\ncfn=malloc\ncalls=2 0 \n0 9 1\n\
                    fn=clock_gettime\n0 94 8\n\ntotals: 99 11\n";
        let mut sum = Profile::default();
        (0..2).for_each(|_| sum.add(dump).unwrap());
        assert_eq!(sum, Profile { instructions: 198, system_calls: 6, allocations: 18 });
        sum.add(dump.split("totals").next().unwrap()).unwrap_err();
    }

    #[test]
    fn the_copied_bytes_are_read_with_their_commas() {
        assert_eq!(
            total_of("==7== \n==7== Total:     1,204,711 bytes in 9 blocks"),
            Some(1_204_711)
        );
        assert_eq!(total_of("==7== Process terminating"), None);
    }
}
