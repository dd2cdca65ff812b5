//! Arguments that a task passes on to the program that it builds.
//!
//! Only that program declares its options, checks them and lists them in `--help`. The task looks at
//! the few that decide what to build.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::workspace::written;

#[derive(Debug, Clone, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Passed {
    /// The options of the program that this task builds; `--help` lists them.
    #[arg(value_name = "OPTIONS", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl Passed {
    /// The words of a line, separated by spaces.
    pub(crate) fn of(line: &str) -> Self {
        Self { words: line.split_whitespace().map(str::to_owned).collect() }
    }

    /// The program's arguments. A `--` among them means nothing, so that it may stand anywhere.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        self.words.iter().map(String::as_str).filter(|word| *word != "--")
    }

    pub(crate) fn asks_for_help(&self) -> bool {
        self.words().any(|word| matches!(word, "--help" | "-h"))
    }

    /// The value of `--name VALUE` or `--name=VALUE`, which stays among the arguments.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        self.clone().take(name)
    }

    /// Removes an option, and returns its value. An option without a value stays, so that the program
    /// refuses it.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let at = self.words.iter().position(|word| word.split('=').next() == Some(name))?;
        let (value, last) = match self.words[at].split_once('=') {
            Some((_, value)) => (value.to_owned(), at),
            None => (self.words.get(at + 1).filter(|it| !it.starts_with('-'))?.clone(), at + 1),
        };
        self.words.drain(at..=last);
        Some(value)
    }

    /// Adds an option unless the user has given it. Only then is `value` called, which may build.
    pub(crate) fn default_to<T: AsRef<Path>>(
        &mut self,
        name: &str,
        value: impl FnOnce() -> Result<T>,
    ) -> Result<()> {
        if self.value(name).is_none() {
            let value = value()?;
            let value = value.as_ref().to_str().context("a path must be UTF-8")?;
            self.words.push(format!("{name}={value}"));
        }
        Ok(())
    }

    /// Fails if the program refuses an argument, so that a typing error shows before long builds.
    pub(crate) fn check_with(&self, program: &mut Command) -> Result<()> {
        // The program reads its arguments in order, and ends at the first wrong one or at `--help`.
        let output = program.args(self.words()).arg("--help").output();
        let output = output.with_context(|| format!("cannot start {}", written(program)))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", errors.trim_start_matches("error: ").trim_end());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Passed;
    use crate::Task;

    fn line(passed: &Passed) -> String {
        passed.words().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn options_reach_the_programs_as_typed_with_and_without_two_dashes() {
        for task in ["simulate", "replay", "chaos", "drill", "soak", "sweep", "paper", "bench"] {
            for typed in ["", "--help", "-- --seed 7", "--seed=7 --keep -- --verbose", "7 -h"] {
                let (Task::Simulate(passed)
                | Task::Replay(passed)
                | Task::Chaos(passed)
                | Task::Drill(passed)
                | Task::Soak(passed)
                | Task::Sweep(passed)
                | Task::Paper(passed)
                | Task::Bench(passed)) = Task::of(&format!("{task} {typed}")).unwrap()
                else {
                    panic!("{task} passes nothing on");
                };
                assert_eq!(line(&passed), typed.replace("-- ", ""), "{task}");
            }
        }
    }

    #[test]
    fn an_option_is_taken_in_both_spellings_and_only_by_its_whole_name() {
        let mut passed = Passed::of("--beside-binaries a --beside=etcd --profile dev --fill");
        assert_eq!(passed.take("--beside").as_deref(), Some("etcd"));
        assert_eq!(passed.take("--profile").as_deref(), Some("dev"));
        assert_eq!(passed.take("--binaries"), None);
        assert_eq!(line(&passed), "--beside-binaries a --fill");
    }

    #[test]
    fn an_option_without_a_value_is_left_to_the_program() {
        for typed in ["--profile", "--profile --keep"] {
            let mut passed = Passed::of(typed);
            assert_eq!((passed.take("--profile"), line(&passed)), (None, typed.to_owned()));
        }
    }

    #[test]
    fn nothing_is_built_for_an_option_that_the_user_has_given() {
        let mut passed = Passed::of("--binaries mine");
        passed.default_to::<&str>("--binaries", || panic!("built")).unwrap();
        passed.default_to("--dir", || Ok("target")).unwrap();
        assert_eq!(line(&passed), "--binaries mine --dir=target");
    }
}
