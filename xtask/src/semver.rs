//! `cargo xtask semver`: checks that the libraries keep the API of the last release.
//!
//! cargo-semver-checks compares rustdoc's JSON of both trees. It does not follow re-exports into
//! other crates, so the internal libraries are compared too, and so are the names that each crate's
//! root re-exports. The tool does not notice a changed type of a field, parameter or result.
//!
//! Released items that have moved to another crate would look as if they were removed. Such a crate
//! is therefore [merged](merge) into the library that re-exports its items.

mod merge;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::Package;
use fs_err as fs;
use serde_json::Value;

use crate::console::{progress, say};
use crate::workspace::{Workspace, create_empty, must_succeed, written};
use crate::{crates, programs, release, setup, tools};

/// Each library, with a crate that was split off from it. That crate's only released items are those that
/// the library re-exports, so the two are compared as one.
const SPLIT_OFF: [(&str, &str); 3] = [
    ("dynamo-protocol", "dynamo-replica"),
    ("dynamo-protocol", "dynamo-sampling"),
    ("dynamo-protocol", "dynamo-tenants"),
];

/// The exhaustive types that may change: their library, their names, and the lints that they are exempt
/// from. `docs/internals/changing-formats.md` says how to extend any other type.
const CHANGING_TYPES: [(&str, &[&str], &[&str]); 8] = [
    // The released docs tell programs to expect new messages and counters.
    ("dynamo-messages", &["PeerMessage", "Reply", "Request"], NEW_VARIANT),
    ("dynamo-protocol", &["Counters"], NEW_FIELD),
    ("dynamo-repair", &["AntiEntropyCounters"], NEW_FIELD),
    // No offered crate exports or re-exports these types.
    ("dynamo-repair", &["PartitionState"], NEW_FIELD),
    ("dynamo-repair", &["AntiEntropyEvent", "HandoffEvent", "Work"], NEW_VARIANT),
    ("dynamo-coordination", &["GetPlan"], NEW_FIELD),
    ("dynamo-types", &["Finder", "PlantedBug"], NEW_VARIANT),
    // Only the checks of this workspace name a planted bug.
    ("dynamo-types", &["PlantedBug"], &["enum_variant_missing"]),
];

/// The lint that a new field of a struct triggers.
const NEW_FIELD: &[&str] = &["constructible_struct_adds_field"];

/// The lints that a new variant triggers. A new field of a released variant is not among them.
const NEW_VARIANT: &[&str] = &[
    "enum_no_repr_variant_discriminant_changed",
    "enum_variant_added",
    "partial_ord_enum_variants_reordered",
];

/// Compares every library with its last release, and prints each break.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    let sources = workspace.target().join("semver/sources");
    release::unpack(workspace, &sources)?;
    setup::run(workspace)?;
    let tool = tools::install(workspace, tools::CARGO_SEMVER_CHECKS)?;
    // A library that is new since the release has no API to keep. Nor have the crates of the server:
    // no offered crate needs them.
    let mut libraries = crates::libraries(&sources)?;
    libraries.retain(|library| !library.manifest_path.starts_with(sources.join("crates/server")));
    libraries.retain(|library| SPLIT_OFF.iter().all(|(_, part)| library.name.as_str() != *part));
    progress("semver: documenting the last release and this tree");
    let released = document(workspace, &sources, &libraries)?;
    let current = document(workspace, workspace.root(), &libraries)?;

    let mut breaks = Vec::new();
    for Package { name, .. } in &libraries {
        let file = json_file(name);
        let (released, current) = (released.join(&file), current.join(&file));
        for finding in compare(&tool, &released, &current)? {
            if !finding.is_exempt(name) {
                breaks.push(format!("{name}: {}: {}", finding.lint, finding.item));
            }
        }
        for lost in root_names(&released)?.difference(&root_names(&current)?) {
            breaks.push(format!("{name}: the crate's root does not export {lost}"));
        }
    }
    let advice = "keep each released item, and add the new one beside it: docs/internals/changing-formats.md says how";
    ensure!(breaks.is_empty(), "the released API has changed:\n{}\n{advice}", breaks.join("\n"));
    say(&format!("{} libraries keep the API of the last release", libraries.len()));
    Ok(())
}

/// Writes the JSON of a tree's libraries, and returns its directory.
fn document(workspace: &Workspace, tree: &Path, libraries: &[Package]) -> Result<PathBuf> {
    // Cargo would take the crates of one tree for those of the other if their profiles were equal.
    let (side, debug) = if tree == workspace.root() { ("current", 1) } else { ("released", 0) };
    let target = workspace.target().join("semver").join(side);
    // The release's tree lacks the crates that were split off later.
    let present = crates::libraries(tree)?;
    let mut split_off = SPLIT_OFF.to_vec();
    split_off.retain(|(_, part)| present.iter().any(|library| library.name.as_str() == *part));
    let mut cargo = workspace.cargo();
    cargo.args(["doc", "--quiet", "--locked", "--no-deps", "--all-features", "--manifest-path"]);
    cargo.arg(tree.join("Cargo.toml")).args(["--config", &format!("profile.dev.debug={debug}")]);
    cargo.args(libraries.iter().flat_map(|library| ["--package", &library.name]));
    cargo.args(split_off.iter().flat_map(|(_, part)| ["--package", *part]));
    // With these settings, Cargo reuses the dependencies that `cargo xtask crates` has compiled.
    cargo.args(programs::library_settings(workspace)?);
    cargo.env("CARGO_BUILD_BUILD_DIR", crates::build_directory(workspace));
    cargo.env("RUSTDOC", workspace.root().join("xtask/src/semver/rustdoc-json.sh"));
    must_succeed(cargo.env("CARGO_TARGET_DIR", &target))?;

    // Cargo does not rewrite the JSON of an unchanged crate, so its files must stay as they are.
    let (written_by_cargo, merged) = (target.join("doc"), target.join("merged"));
    create_empty(&merged)?;
    for Package { name, .. } in libraries {
        let mut docs = read_json(&written_by_cargo.join(json_file(name)))?;
        for (_, part) in split_off.iter().filter(|(library, _)| *library == name.as_str()) {
            merge::merge(&mut docs, read_json(&written_by_cargo.join(json_file(part)))?)
                .with_context(|| format!("cannot merge the JSON of {part} into that of {name}"))?;
        }
        fs::write(merged.join(json_file(name)), docs.to_string())?;
    }
    Ok(merged)
}

fn json_file(library: &str) -> String {
    format!("{}.json", library.replace('-', "_"))
}

fn read_json(file: &Path) -> Result<Value> {
    serde_json::from_slice(&fs::read(file)?)
        .with_context(|| format!("cannot read {}", file.display()))
}

/// Runs the tool on the JSON of one library.
fn compare(tool: &Path, released: &Path, current: &Path) -> Result<BTreeSet<Finding>> {
    let mut check = Command::new(tool);
    check.args(["semver-checks", "--release-type", "minor", "--color", "never"]);
    check.arg("--baseline-rustdoc").arg(released).arg("--current-rustdoc").arg(current);
    let output = check.output().with_context(|| format!("cannot start {}", written(&check)))?;
    let findings = findings(&String::from_utf8_lossy(&output.stdout));
    // The exit code is the same for a finding and for an error of the tool.
    let log = String::from_utf8_lossy(&output.stderr);
    let has_verdict = log.contains("semver requires new") && !findings.is_empty();
    ensure!(output.status.success() || has_verdict, "{} failed: {log}", written(&check));
    Ok(findings)
}

/// A failure or warning in the tool's report.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    lint: String,
    /// For example `field Timing.return_window in src/config.rs:197`.
    item: String,
}

impl Finding {
    fn is_exempt(&self, library: &str) -> bool {
        // In the exempt lints, the first capitalised word is the type.
        let name =
            self.item.split([' ', '.', ':']).find(|word| word.starts_with(char::is_uppercase));
        CHANGING_TYPES.iter().any(|(of, types, lints)| {
            *of == library
                && name.is_some_and(|name| types.contains(&name))
                && lints.contains(&self.lint.as_str())
        })
    }
}

/// Reads the tool's report, because its own settings can exempt only whole crates from a lint.
fn findings(report: &str) -> BTreeSet<Finding> {
    let mut findings = BTreeSet::new();
    for section in report.split("\n--- ") {
        let lint = section.split([' ', ':']).nth(1).unwrap_or_default();
        // Text of an unknown form becomes findings too, so that it fails the check.
        let items = section.split_once("Failed in:").map_or(section, |(_, items)| items);
        for item in items.lines().map(str::trim).filter(|item| !item.is_empty()) {
            findings.insert(Finding { lint: lint.to_owned(), item: item.to_owned() });
        }
    }
    findings
}

/// The public names in a crate's root, defined there or re-exported.
fn root_names(json: &Path) -> Result<BTreeSet<String>> {
    let unreadable = || format!("cannot read {}", json.display());
    let docs = read_json(json)?;
    let item = |id: &Value| &docs["index"][id.to_string()];
    let ids =
        item(&docs["root"])["inner"]["module"]["items"].as_array().with_context(unreadable)?;
    let public = ids.iter().map(item).filter(|item| item["visibility"] == "public");
    let names = public.map(|item| item["inner"].get("use").unwrap_or(item)["name"].as_str());
    names.map(|name| name.map(str::to_owned).with_context(unreadable)).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{compare, findings};

    const REPORT: &str = "
--- failure enum_variant_added: enum variant added on exhaustive enum ---

Description:
An enum has a new variant.

Failed in:
  variant Request:New in a.rs:1
  variant Failure:Request in a.rs:2

--- failure enum_struct_variant_field_added: pub enum struct variant field added ---

Failed in:
  field new of variant Request::Get in a.rs:4

--- failure enum_variant_missing: pub enum variant removed or renamed ---

Failed in:
  variant Request::Old in a.rs:3
";

    fn breaks(library: &str, report: &str) -> Vec<String> {
        let breaks = findings(report).into_iter().filter(|finding| !finding.is_exempt(library));
        breaks.map(|finding| finding.item).collect()
    }

    #[test]
    fn only_the_growth_of_a_named_type_in_its_own_crate_is_exempt() {
        let expected = [
            "field new of variant Request::Get in a.rs:4",
            "variant Failure:Request in a.rs:2",
            "variant Request::Old in a.rs:3",
        ];
        assert_eq!(breaks("dynamo-messages", REPORT), expected);
        assert_eq!(breaks("dynamo-register", REPORT).len(), 4);
    }

    #[test]
    fn counters_may_gain_a_field_and_the_configuration_may_not() {
        let report = "
--- failure constructible_struct_adds_field: externally-constructible struct adds field ---

Failed in:
  field Counters.new in a.rs:1
  field NodeConfig.new in a.rs:2
";
        assert_eq!(breaks("dynamo-protocol", report), ["field NodeConfig.new in a.rs:2"]);
    }

    #[test]
    fn only_planted_bugs_may_lose_a_variant() {
        let report = "
--- failure enum_variant_missing: pub enum variant removed or renamed ---

Failed in:
  variant PlantedBug::Old, previously in file a.rs:1
  variant Finder::Old, previously in file a.rs:2
";
        assert_eq!(
            breaks("dynamo-types", report),
            ["variant Finder::Old, previously in file a.rs:2"]
        );
    }

    #[test]
    fn an_unknown_report_or_a_failure_without_a_report_does_not_pass() {
        assert_eq!(breaks("dynamo-protocol", "Effect grew"), ["Effect grew"]);
        assert!(compare(Path::new("false"), Path::new("old"), Path::new("new")).is_err());
    }
}
