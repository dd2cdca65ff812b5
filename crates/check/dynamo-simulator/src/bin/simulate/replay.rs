//! One seed in detail: its options, its event log, its outcome.

use std::path::Path;

use dynamo_simulator::run::{SeedReport, run_seed};

use crate::arguments::Arguments;
use crate::console::{outcome, say};
use crate::planted;

/// The beginning of a log's first line.
const HEADER: &str = "event log of seed ";

fn run(seed: u64, arguments: &Arguments, readable: bool) -> SeedReport {
    run_seed(arguments.plan().options(seed), readable)
}

/// Runs `--seed`.
pub(crate) fn one_seed(seed: u64, arguments: &Arguments) -> Result<bool, String> {
    planted::plant_by_name(arguments.planted.as_deref())?;
    let report = run(seed, arguments, arguments.log.is_some());
    if arguments.verbose || report.failure.is_some() {
        say(&format!("{}", arguments.plan().options(seed)));
    }
    if let Some(path) = &arguments.log {
        save(path, &report, arguments);
    }
    Ok(outcome(&report, arguments))
}

/// Prints a seed step by step, from its number or its log.
pub(crate) fn replay(what: &str, mut arguments: Arguments) -> Result<bool, String> {
    let seed = match what.parse() {
        Ok(seed) => seed,
        Err(_) => {
            let header = read_header(what)?;
            (arguments.seconds, arguments.planted) = (header.seconds, header.planted);
            arguments.set_theme_option(header.theme.as_deref());
            header.seed
        }
    };
    planted::plant_by_name(arguments.planted.as_deref())?;
    say(&format!("{}", arguments.plan().options(seed)));
    let report = run(seed, &arguments, true);
    for line in &report.lines {
        say(line);
    }
    Ok(outcome(&report, &arguments))
}

/// What the first line of a log says about its run.
#[derive(Debug, PartialEq, Eq)]
struct Header {
    seed: u64,
    seconds: u64,
    planted: Option<String>,
    theme: Option<String>,
}

impl Header {
    fn write(&self) -> String {
        let planted = self.planted.as_deref().unwrap_or("nothing");
        let theme = self.theme.as_ref().map(|name| format!(", {}", name.replace('-', " ")));
        let theme = theme.unwrap_or_default();
        format!("{HEADER}{}, {} seconds, planted {planted}{theme}\n", self.seed, self.seconds)
    }

    fn parse(log: &str) -> Option<Self> {
        let mut words = log.lines().next()?.strip_prefix(HEADER)?.split(", ");
        let seed = words.next()?.parse().ok()?;
        let seconds = words.next()?.strip_suffix(" seconds")?.parse().ok()?;
        let planted = words.next()?.strip_prefix("planted ")?;
        let planted = (planted != "nothing").then(|| planted.to_owned());
        let theme = words.next().map(|name| name.replace(' ', "-"));
        Some(Self { seed, seconds, planted, theme })
    }
}

fn read_header(path: &str) -> Result<Header, String> {
    let log =
        std::fs::read_to_string(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    Header::parse(&log)
        .ok_or_else(|| format!("{path} is not an event log: its first line names no seed"))
}

/// Runs a seed again and writes its log.
pub(crate) fn write_log(path: &Path, seed: u64, arguments: &Arguments) {
    let report = run(seed, arguments, true);
    save(path, &report, arguments);
}

fn save(path: &Path, report: &SeedReport, arguments: &Arguments) {
    let header = Header {
        seed: report.seed,
        seconds: arguments.seconds,
        planted: arguments.planted.clone(),
        theme: arguments.theme_option().map(str::to_owned),
    };
    let mut text = header.write();
    text.push_str(&arguments.plan().options(report.seed).to_string());
    text.extend(report.lines.iter().flat_map(|line| [line, "\n"]));
    text.extend(report.failure.as_ref().map(ToString::to_string));
    save_log(path, &text).unwrap_or_else(|why| say(&why));
}

pub(crate) fn save_log(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    say(&format!("the event log is in {}", path.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Header;

    #[test]
    fn the_header_of_a_log_identifies_its_run() {
        for planted in [None, Some("lww_in_merge".to_owned())] {
            let theme = Some(if planted.is_some() { "linearizable" } else { "long-life" }.into());
            let header = Header { seed: 17, seconds: 60, planted, theme };
            assert_eq!(Header::parse(&header.write()), Some(header));
        }
        assert_eq!(Header::parse("something else"), None);
    }
}
