//! Reads the arguments of `cargo xtask test`, and completes them for Cargo.

use crate::programs::FEATURES;
use crate::tidy::packages::Package;

#[derive(Debug, Default)]
pub(super) struct Arguments {
    /// The values of `-p` and `--package`.
    packages: Vec<String>,
    /// All other arguments, in their original order.
    rest: Vec<String>,
}

impl Arguments {
    pub(super) fn of_packages(packages: &[&str]) -> Self {
        Self { packages: packages.iter().map(ToString::to_string).collect(), rest: Vec::new() }
    }

    pub(super) fn parse(words: &[String]) -> Self {
        let mut parsed = Self::default();
        let mut words = words.iter().map(String::as_str).peekable();
        while let Some(word) = words.next_if(|word| *word != "--") {
            let package = match word {
                "-p" | "--package" => words.next(),
                _ => ["--package=", "-p=", "-p"].iter().find_map(|it| word.strip_prefix(it)),
            };
            match package {
                Some(package) => parsed.packages.push(package.to_owned()),
                None => parsed.rest.push(word.to_owned()),
            }
        }
        parsed.rest.extend(words.map(str::to_owned));
        parsed
    }

    /// The arguments for `cargo test` or nextest. They select the features of all development builds,
    /// unless the user has chosen features.
    pub(super) fn for_cargo(&self) -> Vec<String> {
        let mut words: Vec<String> =
            self.packages.iter().map(|package| format!("--package={package}")).collect();
        if self.packages.is_empty() && !self.has_option(&["--workspace", "--all"]) {
            words.push("--workspace".to_owned());
        }
        let chooses_features = self.has_option(&["-F", "--features", "--no-default-features"]);
        match (self.selects_workspace(), chooses_features) {
            (true, true) => words.push(format!("--exclude={FEATURES}")),
            (false, false) => words.push(format!("--package={FEATURES}")),
            _ => {}
        }
        if !self.has_option(&["--no-fail-fast"]) {
            words.push("--no-fail-fast".to_owned());
        }
        [words, self.rest.clone()].concat()
    }

    /// Whether there are options besides packages, which nextest may not understand.
    pub(super) fn needs_cargo_test(&self) -> bool {
        self.rest.iter().any(|word| word.starts_with('-'))
    }

    pub(super) fn has_filter(&self) -> bool {
        self.rest.iter().any(|word| !word.starts_with('-'))
    }

    /// Whether every selected package is a known one that meets the condition.
    pub(super) fn selects_only(&self, known: &[Package], condition: fn(&Package) -> bool) -> bool {
        let meets = |name: &String| known.iter().any(|it| it.name == *name && condition(it));
        !self.selects_workspace() && self.packages.iter().all(meets)
    }

    fn selects_workspace(&self) -> bool {
        self.packages.is_empty() || self.has_option(&["--workspace", "--all"])
    }

    /// Whether Cargo gets one of these options, alone or with its value.
    pub(super) fn has_option(&self, options: &[&str]) -> bool {
        let is_option = |word: &str, option: &str| {
            let is_short = !option.starts_with("--");
            let rest = word.strip_prefix(option);
            rest.is_some_and(|rest| is_short || rest.is_empty() || rest.starts_with('='))
        };
        let mut for_cargo = self.rest.iter().take_while(|word| *word != "--");
        for_cargo.any(|word| options.iter().any(|option| is_option(word, option)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Arguments, Package};

    fn parse(line: &str) -> Arguments {
        Arguments::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    fn for_cargo(line: &str) -> String {
        parse(line).for_cargo().join(" ").replace(" --no-fail-fast", "")
    }

    #[test]
    fn a_package_in_any_spelling_gets_the_shared_features() {
        for line in ["-p a x", "-pa x", "-p=a x", "x --package=a", "--package a x"] {
            assert_eq!(for_cargo(line), "--package=a --package=dynamo-features x", "{line}");
            assert!(!parse(line).needs_cargo_test(), "{line}");
        }
    }

    #[test]
    fn other_options_reach_cargo_unchanged() {
        for line in ["x -- -p a", "--packages", "--profile release", "-p", "--all-targets"] {
            assert_eq!(for_cargo(line), format!("--workspace {line}"));
            assert!(parse(line).needs_cargo_test(), "{line}");
        }
    }

    #[test]
    fn chosen_features_replace_the_shared_features() {
        assert_eq!(for_cargo("-p a --no-default-features"), "--package=a --no-default-features");
        assert_eq!(for_cargo("-Fb"), "--workspace --exclude=dynamo-features -Fb");
    }

    #[test]
    fn only_a_selection_of_pure_crates_needs_no_setup() {
        let known = [Package::of("crates/model/ring", &[]), Package::of("crates/io/disk", &[])];
        let is_pure = |line| parse(line).selects_only(&known, Package::is_pure);
        assert!(is_pure("-p ring x"));
        for line in ["x", "-p ring -p disk", "-p *", "-p ring --workspace"] {
            assert!(!is_pure(line), "{line}");
        }
    }
}
