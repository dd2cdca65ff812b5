//! Builds the test programs, divides them into suites with the same inputs, and runs a suite.
//!
//! The tests of a program that read pages of the manual form a suite of their own. So a changed page
//! repeats seconds of tests, and not minutes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, thread};

use anyhow::{Context, Result, bail, ensure};
use cargo_metadata::Message;
use fs_err::{self as fs, File};

use crate::ci::{Checks, Input, named_paths};
use crate::clock;
use crate::console::{progress, say};
use crate::programs::NODE;
use crate::tidy::packages::Package;
use crate::workspace::{Workspace, written};

/// The tests of these layers and crates read no clock, so a busy machine cannot fail them.
const PURE_LAYERS: [&str; 2] = ["model", "protocol"];
const PURE_CRATES: [&str; 3] = ["dynamo-checker", "dynamo-experiments", "dynamo-simulator"];
/// Pure tests yield to the others, and go before the simulations of `.ci/run`, which have 19.
const NICENESS: &str = "10";
/// Enough for the place, the message and both sides of an `assert_eq!`.
const PANIC_LINES_MAX: usize = 4;

/// The suites of a lane run one after the other.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Lane {
    /// These suites only compute, and take the processor time that the other lanes leave.
    Pure,
    /// The suites of `dynamo-node` take longer than those of [`Self::Other`] together.
    Node,
    Other,
}

impl Lane {
    fn of(package: &Package) -> Self {
        if PURE_LAYERS.contains(&package.layer()) || PURE_CRATES.contains(&&*package.name) {
            Self::Pure
        } else if package.name == NODE.0 {
            Self::Node
        } else {
            Self::Other
        }
    }
}

/// Tests of one program.
#[derive(Debug, Clone)]
pub(super) struct Suite {
    pub(super) name: String,
    pub(super) inputs: Vec<Input>,
    pub(super) lane: Lane,
    program: PathBuf,
    /// The folder of the program's crate.
    folder: PathBuf,
    arguments: Vec<String>,
}

/// Builds all tests but the doc tests.
pub(super) fn build(workspace: &Workspace, checks: &Checks) -> Result<Vec<Suite>> {
    let mut cargo = super::cargo_test(workspace, &[]);
    // `--tests` leaves out the examples, which clippy checks.
    cargo.args(["--tests", "--no-run", "--message-format=json-render-diagnostics"]);
    cargo.stderr(Stdio::inherit());
    let built = cargo.output().with_context(|| format!("cannot start {}", written(&cargo)))?;
    ensure!(built.status.success(), "{} failed with {}", written(&cargo), built.status);
    let root = workspace.root().canonicalize().context("cannot find the top of the tree")?;
    let mut suites = Vec::new();
    for message in Message::parse_stream(built.stdout.as_slice()) {
        let Message::CompilerArtifact(artifact) = message? else { continue };
        let Some(program) = artifact.executable.filter(|_| artifact.profile.test) else { continue };
        let source = fs::canonicalize(&artifact.target.src_path)?;
        let source = source.strip_prefix(&root).ok().and_then(Path::to_str);
        let owns = |it: &&Package| it.roots.iter().any(|root| Some(&*root.path) == source);
        let (Some(source), Some(package)) = (source, checks.packages().iter().find(owns)) else {
            bail!("{} belongs to no crate of the workspace", artifact.target.src_path);
        };
        let mut whole = Suite {
            name: format!("{} {}", package.name, &source[package.folder.len() + 1..]),
            inputs: vec![Input::tests(&package.name)],
            lane: Lane::of(package),
            program: program.into(),
            folder: workspace.root().join(&package.folder),
            arguments: Vec::new(),
        };
        if source == "xtask/src/main.rs" {
            // One of these tests applies the house rules to every file.
            whole.inputs.push(Input::path(""));
        }
        let (folder, _) = source.rsplit_once('/').context("a source has a folder")?;
        let mut pages = Pages::default();
        for file in checks.files_in(folder).filter(|file| file.ends_with(".rs")) {
            let module = (file != source).then(|| &file[folder.len() + 1..]);
            pages.add(module, &fs::read_to_string(root.join(file))?);
        }
        suites.extend(pages.divide(whole));
    }
    ensure!(!suites.is_empty(), "{} names no test program", written(&cargo));
    suites.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(suites)
}

/// The files outside its crate that a test program reads.
#[derive(Debug, Default)]
struct Pages {
    /// The filters for the modules that read [`Self::of_modules`].
    filters: BTreeSet<String>,
    of_modules: BTreeSet<String>,
    /// Any test may read these.
    of_all: BTreeSet<String>,
}

impl Pages {
    /// Reads a source file. `file` is its path from the program's folder, or `None` for its root.
    fn add(&mut self, file: Option<&str>, text: &str) {
        let paths: Vec<String> = text.lines().flat_map(named_paths).collect();
        match file.and_then(|file| file.split(['/', '.']).next()) {
            Some(module) if !paths.is_empty() && text.contains("#[test]") => {
                self.filters.insert(format!("{module}::"));
                self.of_modules.extend(paths);
            }
            _ => self.of_all.extend(paths),
        }
    }

    /// One suite skips exactly the tests that the other selects, so each test runs once.
    fn divide(self, mut rest: Suite) -> Vec<Suite> {
        rest.inputs.extend(self.of_all.into_iter().map(Input::Path));
        if self.filters.is_empty() {
            return vec![rest];
        }
        let mut readers = rest.clone();
        readers.name += " with pages";
        readers.inputs.extend(self.of_modules.into_iter().map(Input::Path));
        rest.arguments.extend(self.filters.iter().map(|filter| format!("--skip={filter}")));
        readers.arguments.extend(self.filters);
        vec![rest, readers]
    }
}

impl Suite {
    /// Runs the tests as Cargo does.
    pub(super) fn run(&self, logs: &Path) -> Result<()> {
        let mut command = Command::new("nice");
        command.args(["-n", if self.lane == Lane::Pure { NICENESS } else { "0" }]);
        if self.lane == Lane::Node && env::var_os("RUST_TEST_THREADS").is_none() {
            // These tests wait half of the time, so one for each processor would leave some idle.
            let processors = thread::available_parallelism().map_or(1, usize::from);
            command.env("RUST_TEST_THREADS", (processors + 1).to_string());
        }
        command.arg(&self.program).args(&self.arguments).current_dir(&self.folder);
        run_logged(command.env("CARGO_MANIFEST_DIR", &self.folder), &self.name, logs)
    }
}

/// Runs tests, and prints their time and output in one piece when they end. A failure names the failed tests,
/// and then quotes their panics.
pub(super) fn run_logged(command: &mut Command, name: &str, logs: &Path) -> Result<()> {
    fs::create_dir_all(logs)?;
    let path = logs.join(name.replace([' ', '/'], "_") + ".log");
    let log = File::create(&path)?.into_file();
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let began = clock::now();
    let status = command.status().with_context(|| format!("cannot start {}", written(command)))?;
    let output = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
    say(&format!("--- {name}: {:.1} s\n{}\n", began.elapsed().as_secs_f64(), output.trim()));
    if status.success() {
        return Ok(());
    }
    progress(&format!("the output of {name} is in {}", path.display()));
    let failed = failed_tests(&output);
    let panics = failed.iter().filter_map(|test| first_panic(&output, test));
    let reasons: Vec<String> = [failed.join(", ")].into_iter().chain(panics).collect();
    ensure!(failed.is_empty(), "{}", reasons.join("; "));
    bail!("the tests ended with {status}")
}

fn failed_tests(output: &str) -> Vec<&str> {
    output.lines().filter_map(|it| it.strip_prefix("test ")?.strip_suffix(" ... FAILED")).collect()
}

/// The place and the message of the first panic in a failed test's output, on one line.
fn first_panic(output: &str, test: &str) -> Option<String> {
    let (_, rest) = output.split_once(&format!("---- {test} stdout ----"))?;
    let (_, panic) = rest.split("\n---- ").next()?.split_once(" panicked at ")?;
    let is_message = |line: &&str| !line.is_empty() && !line.to_lowercase().contains("backtrace");
    let lines = panic.lines().take_while(is_message).take(PANIC_LINES_MAX);
    Some(lines.map(str::trim).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::process::Command;

    use super::{Lane, Pages, Suite, failed_tests, first_panic, run_logged};

    /// The arguments and the inputs of each suite of a program with these files.
    fn divided(files: &[(Option<&str>, &str)]) -> Vec<String> {
        let mut pages = Pages::default();
        for (file, text) in files {
            pages.add(*file, &text.replace('^', &"../".repeat(3)));
        }
        let whole = Suite {
            name: String::new(),
            inputs: Vec::new(),
            lane: Lane::Other,
            program: PathBuf::new(),
            folder: PathBuf::new(),
            arguments: Vec::new(),
        };
        let written = |it: &Suite| format!("{}{:?}", it.arguments.join(" "), it.inputs);
        pages.divide(whole).iter().map(|suite| written(suite).replace('"', "")).collect()
    }

    #[test]
    fn the_modules_that_read_pages_form_a_suite_of_their_own() {
        let files = [
            (Some("metrics.rs"), "#[test]\nread(\"^docs/a.md\")"),
            (Some("settings/tests.rs"), "#[test]\nread(\"^docs/b.md\")"),
            (Some("hints.rs"), "#[test]"),
        ];
        let expected = [
            "--skip=metrics:: --skip=settings::[]",
            "metrics:: settings::[Path(docs/a.md), Path(docs/b.md)]",
        ];
        assert_eq!(divided(&files), expected);
    }

    #[test]
    fn a_page_of_the_root_or_of_a_helper_is_an_input_of_all_tests() {
        let files =
            [(None, "#[test]\nread(\"^docs/a.md\")"), (Some("helper.rs"), "read(\"^docs/b.md\")")];
        assert_eq!(divided(&files), ["[Path(docs/a.md), Path(docs/b.md)]"]);
    }

    #[test]
    fn a_failure_names_the_failed_tests_or_else_the_exit_status() {
        let logs = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let outcome = run_logged(Command::new("sh").args(["-c", script]), "a/b c", logs.path());
            outcome.map_err(|error| error.to_string())
        };
        assert_eq!(run("true"), Ok(()));
        assert_eq!(run("exit 3"), Err("the tests ended with exit status: 3".to_owned()));
        let output = "test a::b ... FAILED\ntest c ... ok\ntest d ... FAILED\ntest result: FAILED";
        assert_eq!(failed_tests(output), ["a::b", "d"]);
    }

    #[test]
    fn a_failure_quotes_the_panic_of_each_failed_test_that_has_one() {
        let output = "---- a stdout ----\nError: no\n\n\
            ---- b stdout ----\n\nthread 'b' (7) panicked at b.rs:1:5:\nunequal\n  left: 1\n\
            note: run with `RUST_BACKTRACE=1`\n";
        assert_eq!(first_panic(output, "a"), None);
        assert_eq!(first_panic(output, "b").unwrap(), "b.rs:1:5: unequal left: 1");
    }
}
