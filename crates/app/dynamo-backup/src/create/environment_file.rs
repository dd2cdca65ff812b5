//! `--check-environment`: checks that systemd has understood an `EnvironmentFile` as its author meant it.
//!
//! systemd skips a line that it cannot use, such as one with `export` or a byte order mark, and takes a
//! trailing comment for part of the value. The backup would then succeed at another destination. No
//! message quotes a value, because the file may hold secret keys.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use strsim::damerau_levenshtein as edits;

use crate::files::folder::Location;

const DESTINATION: &str = "BACKUP_DESTINATION";
const OPTIONS: &str = "BACKUP_OPTIONS";

struct Assignment {
    line: usize,
    /// With its quotes and backslashes.
    value: String,
}

/// Returns whether the file sets the destination.
pub(super) fn check(path: &Path) -> anyhow::Result<bool> {
    let name = path.file_name().unwrap_or_default().display();
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(dynamo_text::FILE_BYTES_MAX as u64).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {}", path.display()))?;
    // systemd accepts comments in any encoding.
    let text =
        dynamo_text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
    check_text(&text, &|name| std::env::var(name).ok())
        .with_context(|| format!("{name} was not understood, so no backup was taken"))
}

fn check_text(text: &str, received: &dyn Fn(&str) -> Option<String>) -> anyhow::Result<bool> {
    let assignments = parse(text)?;
    let uses_a_default = [DESTINATION, OPTIONS].iter().any(|it| !assignments.contains_key(it));
    for (name, Assignment { line, value }) in &assignments {
        let check = || {
            // `echo … >>` joins two lines if the file lacks its final line break.
            ensure!(
                [DESTINATION, OPTIONS].iter().all(|it| !value.contains(&format!("{it}="))),
                "the value of {name} contains another assignment; begin a new line with it"
            );
            ensure!(
                !uses_a_default || !is_mistyped(name, value),
                "{name} is unknown; write {DESTINATION}=… or {OPTIONS}=…"
            );
            ensure!(
                !has_comment(value),
                "the comment would become part of {name}; move it to a line of its own, or put the \
                 whole value in quotes"
            );
            ensure!(
                received(name).is_some_and(|it| essence(&it).eq(essence(value))),
                "systemd has not passed on this value of {name}; write NAME=VALUE without `export`, \
                 and save the file as UTF-8 without a byte order mark"
            );
            if *name == DESTINATION { check_destination(value) } else { Ok(()) }
        };
        check().with_context(|| format!("line {line}"))?;
    }
    Ok(assignments.contains_key(DESTINATION))
}

/// The last assignment of each variable, as a person reads the file.
fn parse(text: &str) -> anyhow::Result<BTreeMap<&str, Assignment>> {
    let mut assignments = BTreeMap::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((line, text)) = lines.next() {
        if text.trim().is_empty() || text.trim_start().starts_with(['#', ';']) {
            continue;
        }
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let assignment = text
            .split_once('=')
            .map(|(name, value)| (name.trim().trim_start_matches("export ").trim_start(), value));
        let Some((name, value)) = assignment.filter(|(name, _)| is_name(name)) else {
            let mistake = dynamo_text::pasting_mistake(text);
            let advice = "write NAME=VALUE, or begin a comment with #";
            bail!("line {line}: {}", mistake.as_deref().unwrap_or(advice));
        };
        // Keeps the space before a comment that follows an empty value.
        let trimmed = value.trim_ascii_start();
        let mut value = if trimmed.starts_with('#') { value } else { trimmed }.to_owned();
        while (value.ends_with('\\') || after_quotes(&value).is_none())
            && let Some((_, more)) = lines.next()
        {
            value.extend(["\n", more]);
        }
        ensure!(after_quotes(&value).is_some(), "line {line}: the closing quote is missing");
        assignments.insert(name, Assignment { line, value });
    }
    Ok(assignments)
}

/// The part of a value that follows its leading quoted part, or `None` if the quote is never closed.
fn after_quotes(value: &str) -> Option<&str> {
    let Some(quote) = value.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return Some(value);
    };
    let mut rest = value[1..].chars();
    loop {
        match rest.next()? {
            '\\' if quote == '"' => _ = rest.next(),
            c if c == quote => return Some(rest.as_str()),
            _ => {}
        }
    }
}

/// Whether the name or the value suggests that one of the service's own variables was meant.
fn is_mistyped(name: &str, value: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    let bare = upper.trim_start_matches("DYNAMO").trim_start_matches('_');
    let resembles = |known: &&str| edits(bare, known) <= 3;
    ![DESTINATION, OPTIONS].contains(&name)
        && (bare.starts_with("BACK")
            || bare == "OPTIONS"
            || ["BACKUP", "DESTINATION"].iter().any(|word| bare.contains(word))
            || bare.split('_').any(|word| edits(word, "BACKUP") <= 1)
            || [DESTINATION, OPTIONS].iter().any(resembles)
            || essence(value).take(2).eq(['-', '-'])
            || essence(value).take(5).eq("s3://".chars()))
}

fn has_comment(value: &str) -> bool {
    let mut after_spaces =
        after_quotes(value).unwrap_or_default().split(char::is_whitespace).skip(1);
    after_spaces.any(|word| word.starts_with(['#', ';']) || word.starts_with("//"))
}

/// The characters of a value that systemd never removes.
fn essence(value: &str) -> impl Iterator<Item = char> {
    value.chars().filter(|c| !c.is_ascii_whitespace() && !matches!(c, '"' | '\'' | '\\'))
}

fn check_destination(value: &str) -> anyhow::Result<()> {
    if let Some(mistake) = dynamo_text::pasting_mistake(value) {
        bail!(mistake);
    }
    let path = String::from_iter(essence(value));
    let is_absolute = match Location::parse(path.into()) {
        Ok(Location::Directory(path)) => path.is_absolute(),
        other => other.is_ok(),
    };
    ensure!(is_absolute, "{DESTINATION} must begin with / or s3://");
    ensure!(
        value.starts_with('\'') || !value.contains(['$', '`']),
        "systemd expands neither variables nor commands in {DESTINATION}; write the full path, in \
         single quotes if it really has that character"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `received` is the destination that systemd passes on for this file.
    fn checked(text: &str, received: &str) -> Result<bool, String> {
        let variable = |name: &str| match name {
            DESTINATION => Some(received.to_owned()),
            OPTIONS => Some("--keep 30d".to_owned()),
            _ => Some("a#b".to_owned()),
        };
        check_text(text, &variable).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn the_forms_that_systemd_understands_are_accepted() {
        for (text, received) in [
            ("# x\n; y\n\n BACKUP_DESTINATION = /a b \r\n", "/a b"),
            ("BACKUP_DESTINATION=/old # x\nBACKUP_DESTINATION=s3://b/c", "s3://b/c"),
            ("BACKUP_DESTINATION=\"/a #1\"\nBACKUP_OPTIONS=--keep \\\n 30d", "/a #1"),
            ("BACKUP_DESTINATION='/a$'\nBACKUP_OPTIONS=\"--keep\n30d\"\nBACKUP_URL=a#b", "/a$"),
        ] {
            assert_eq!(checked(text, received), Ok(true), "{text}");
        }
        for text in ["", "AWS_SECRET_ACCESS_KEY=a#b", "#BACKUP_DESTINATION=/a"] {
            assert_eq!(checked(text, "/default"), Ok(false), "{text}");
        }
    }

    #[test]
    fn a_mistyped_name_is_refused_but_the_variables_of_other_software_are_not() {
        for line in [
            "DYNAMO_BACKUP_OPTIONS=a#b",
            "BAKUP_OPTIONS=a#b",
            "BAKUPOPTION=a#b",
            "BCAKUP_DIR=a#b",
            "DYNAMO_OPTIONS=a#b",
            "ARGS=\"--keep 365d\"",
            "TARGET=s3://b/c",
        ] {
            assert!(checked(line, "/default").unwrap_err().contains("is unknown"), "{line}");
        }
        for name in ["DYNAMO_CONFIG", "RUST_BACKTRACE", "RES_OPTIONS", "AWS_REGION", "NO_PROXY"] {
            assert_eq!(checked(&format!("{name}=a#b"), "/default"), Ok(false), "{name}");
        }
    }

    #[test]
    fn a_line_that_systemd_skips_or_misreads_is_reported_without_its_value() {
        for (text, received, words) in [
            ("\nexport BACKUP_DESTINATION=/secret", "/default", "line 2: systemd has not passed"),
            ("export AWS_ENDPOINT_URL=secret", "/default", "value of AWS_ENDPOINT_URL"),
            ("# x \\\nBACKUP_DESTINATION=/secret", "/default", "has not passed"),
            ("BACKUP_DESTINATION=/secret # disk", "/secret # disk", "the comment"),
            ("BACKUP_DESTINATION=\"/secret\"\t#disk", "/secret#disk", "the comment"),
            ("BACKUP_DESTINATION: /secret", "/default", "write NAME=VALUE"),
            ("BACKUP_DESTINATION=\"/secret\nA=1", "/secret\nA=1", "closing quote"),
            ("BACKUP_DESTINATION=/secret\u{a0}", "/secret\u{a0}", "U+00A0"),
            ("BACKUP_DESTINATION=~/secret", "~/secret", "must begin with /"),
            ("BACKUP_DESTINATION=", "", "must begin with /"),
            ("BACKUP_DESTINATION=/$secret", "/$secret", "expands neither"),
            ("backup_destination=/secret", "/default", "is unknown"),
            ("Environment=BACKUP_DESTINATION=/secret", "/default", "another assignment"),
            ("BACKUP_DESTINATION=/aBACKUP_DESTINATION=/secret", "", "another assignment"),
            ("AWS_REGION= # secret", "/default", "the comment"),
            ("BACKUP_DESTINATION=/a\nBACKUP_OPTS=secret", "/a", "BACKUP_OPTS is unknown"),
        ] {
            let error = checked(text, received).unwrap_err();
            assert!(error.contains(words) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
