//! Cargo.lock holds no version with a known vulnerability, and one TLS provider only.

use cargo_metadata::semver::Version;

use super::Finding;
use super::packages::Package;
use super::tree::Tree;

const LOCK: &str = "Cargo.lock";

/// Each crate with its first safe version, and the advisories against earlier ones.
const MINIMUM: [(&str, Version, &str); 4] = [
    ("bytes", Version::new(1, 11, 1), "RUSTSEC-2026-0007"),
    ("quinn-proto", Version::new(0, 11, 15), "RUSTSEC-2026-0037 and RUSTSEC-2026-0185"),
    ("rkyv", Version::new(0, 8, 17), "RUSTSEC-2026-0233 to RUSTSEC-2026-0235"),
    ("rustls-webpki", Version::new(0, 103, 13), "RUSTSEC-2026-0049 and RUSTSEC-2026-0098 to -0104"),
];

/// The crates of a second TLS provider.
const OTHER_TLS: [&str; 2] = ["aws-lc-rs", "aws-lc-sys"];

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let Some(lock) = tree.text(LOCK) else {
        return vec![Finding::new(LOCK, "is missing: run `cargo generate-lockfile`, commit it")];
    };
    let mut findings = Vec::new();
    for (name, version) in locked(lock) {
        // A pre-release may lack the fix.
        let release = Version::parse(version).ok().filter(|version| version.pre.is_empty());
        if let Some((_, minimum, why)) = MINIMUM.iter().find(|(known, ..)| *known == name)
            && release.is_none_or(|release| release < *minimum)
        {
            let remedy = format!("run `cargo update -p {name}`, at least {minimum} is needed");
            findings.push(Finding::new(LOCK, format!("{name} {version} has {why}: {remedy}")));
        }
        if OTHER_TLS.contains(&name) {
            let message = format!(
                "{name} is a second TLS provider beside ring: switch off the default features of \
                 the crate that needs it (`cargo tree -i {name}`)"
            );
            findings.push(Finding::new(LOCK, message));
        }
    }
    findings
}

/// The names and versions in a lock file.
pub(crate) fn locked(lock: &str) -> impl Iterator<Item = (&str, &str)> {
    lock.split("[[package]]").filter_map(|package| {
        let value =
            |key: &str| package.lines().find_map(|line| line.strip_prefix(key)?.strip_suffix('"'));
        Some((value("name = \"")?, value("version = \"")?))
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::tree::Tree;

    fn messages(packages: &[(&str, &str)]) -> Vec<String> {
        let lock: String = packages
            .iter()
            .map(|(name, version)| {
                format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\n\n")
            })
            .collect();
        let findings = check(&Tree::of([("Cargo.lock", lock.as_str())]), &[]);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_vulnerable_version_is_found() {
        assert_eq!(
            messages(&[("rkyv", "0.8.16"), ("bytes", "1.11.1")]),
            [
                "rkyv 0.8.16 has RUSTSEC-2026-0233 to RUSTSEC-2026-0235: run `cargo update -p rkyv`, \
              at least 0.8.17 is needed"
            ]
        );
        assert_eq!(messages(&[("bytes", "1.11.1-rc.1")]).len(), 1);
        assert_eq!(messages(&[("rkyv", "0.9.0"), ("quinn-proto", "0.11.15+x")]), [""; 0]);
    }

    #[test]
    fn a_second_tls_provider_is_found() {
        let found = messages(&[("aws-lc-rs", "1.0.0")]);
        assert!(found[0].contains("`cargo tree -i aws-lc-rs`"), "{found:?}");
    }

    #[test]
    fn a_missing_lock_file_is_found() {
        assert_eq!(check(&Tree::of([]), &[]).len(), 1);
    }
}
