//! The findings about members that admit different clients.
//!
//! All have the level `look`: every rotation passes through such a state, and no member can tell
//! which side is right.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::findings::{Finding, Judge, Level};
use crate::words::{clause, list};

const IF_INTENDED: &str =
    "If a node differs on purpose, set `http.compare_access = false` in its configuration.";

/// How one member admits clients. All fingerprints are keyed with the cluster secret, and only members
/// receive them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    /// The fingerprint of a constant. Other fingerprints are comparable only if this one is equal.
    pub secret: String,
    /// The fingerprint of all tokens with their rights. `None` if the member requires no token.
    pub tokens: Option<String>,
    /// The principals by the fingerprints of their tokens. `None` if there are too many to report.
    pub principals: Option<BTreeMap<String, String>>,
    pub serves_https: bool,
    /// The fingerprint of the trusted CAs.
    pub authorities: String,
}

type Report<'a> = (&'a str, &'a Access);

impl Judge<'_> {
    pub(crate) fn secrets_differ(&self) -> Option<Finding> {
        let (usual, others) = split(self.access_reports(), |access| &access.secret);
        let detail = "They reject each other's causal contexts. Copy `ca/cluster-secret` from the \
                      cluster's directory into their identity directories, and restart them.";
        (!others.is_empty()).then(|| {
            let title = contrast(&others, ["has", "have"], "a different cluster secret", &usual);
            finding("secrets_differ", title, detail.into())
        })
    }

    pub(crate) fn tokens_differ(&self) -> Option<Finding> {
        let reports = self.comparable_reports();
        let (usual, others) = split(reports.clone(), |access| &access.tokens);
        if others.is_empty() {
            return None;
        }
        let open = names(reports.iter().filter(|(_, access)| access.tokens.is_none()));
        let principals = Vec::from_iter(differing_principals(&reports));
        let cause = if !open.is_empty() {
            format!("{} without a token. ", clause(&open, "serves clients", "serve clients"))
        } else if self.summary.shows_clients && !principals.is_empty() {
            format!("The token or the rights of {} differ. ", list(&principals))
        } else {
            String::new()
        };
        let title = contrast(&others, ["has", "have"], "different tokens", &usual);
        let detail = format!(
            "{cause}A replaced token may still work on some nodes. Give all nodes the current tokens, \
             and reload them. {IF_INTENDED}"
        );
        Some(finding("tokens_differ", title, detail))
    }

    pub(crate) fn tls_differs(&self) -> Option<Finding> {
        let (secure, plain): (Vec<_>, Vec<_>) =
            self.access_reports().into_iter().partition(|(_, access)| access.serves_https);
        let (usual, others) = split(self.comparable_reports(), |access| &access.authorities);
        let (title, detail) = if !secure.is_empty() && !plain.is_empty() {
            let title = format!(
                "{}, but {}",
                clause(&names(&plain), "serves plain HTTP", "serve plain HTTP"),
                clause(&names(&secure), "serves HTTPS", "serve HTTPS")
            );
            (
                title,
                "Tokens travel unencrypted over plain HTTP. Set `[http.tls]` on all nodes, and restart them.",
            )
        } else if !others.is_empty() {
            let title = contrast(&others, ["trusts", "trust"], "different CAs", &usual);
            (title, "Copy the files of the latest `dynamo-node renew --authority` to all nodes.")
        } else {
            return None;
        };
        Some(finding("tls_differs", title, format!("{detail} {IF_INTENDED}")))
    }

    fn access_reports(&self) -> Vec<Report<'_>> {
        let reports = self.facts.reports();
        reports
            .filter_map(|(member, figures)| Some((&*member.name, figures.access.as_ref()?)))
            .collect()
    }

    fn comparable_reports(&self) -> Vec<Report<'_>> {
        split(self.access_reports(), |access| &access.secret).0
    }
}

/// Separates the largest group that agrees on a property from the rest. In a tie, the first member's group wins.
fn split<'a, Property: Ord>(
    reports: Vec<Report<'a>>,
    property: fn(&Access) -> &Property,
) -> (Vec<Report<'a>>, Vec<Report<'a>>) {
    let mut counts: BTreeMap<&Property, usize> = BTreeMap::new();
    let values: Vec<&Property> = reports.iter().map(|(_, access)| property(access)).collect();
    values.iter().for_each(|value| *counts.entry(value).or_default() += 1);
    let usual = values.into_iter().rev().max_by_key(|value| counts[value]);
    reports.into_iter().partition(|(_, access)| Some(property(access)) == usual)
}

/// The principals of the tokens that some member lacks, or accepts with other rights.
fn differing_principals<'a>(reports: &[Report<'a>]) -> BTreeSet<&'a str> {
    let tables = || reports.iter().filter_map(|(_, access)| access.principals.as_ref());
    let entries = tables().flatten();
    let differing = entries.filter(|(token, _)| tables().any(|table| !table.contains_key(*token)));
    differing.map(|(_, principal)| principal.as_str()).collect()
}

fn names<'a: 'b, 'b>(reports: impl IntoIterator<Item = &'b Report<'a>>) -> Vec<&'a str> {
    reports.into_iter().map(|(name, _)| *name).collect()
}

/// `d has different tokens than a, b and c`.
fn contrast(
    others: &[Report<'_>],
    [one, many]: [&str; 2],
    what: &str,
    usual: &[Report<'_>],
) -> String {
    format!("{} {what} than {}", clause(&names(others), one, many), list(&names(usual)))
}

fn finding(kind: &'static str, title: String, detail: String) -> Finding {
    Finding { level: Level::Look, kind, title, detail, since: None, commands: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Overview;
    use crate::testing::cluster;

    /// Node 2 runs an older release, which reports no access.
    fn with_node_1(change: fn(&mut Access)) -> Overview {
        let mut facts = cluster(4, 8);
        for index in [0, 2, 3] {
            let principals = [("print-1", "operator"), ("print-2", "shop")];
            let mut access = Access {
                tokens: Some("print-3".into()),
                principals: Some(principals.map(|(key, name)| (key.into(), name.into())).into()),
                serves_https: true,
                ..Access::default()
            };
            if index == 0 {
                change(&mut access);
            }
            facts.members[index].figures.as_mut().unwrap().access = Some(access);
        }
        Overview::of(facts)
    }

    fn lose_shop(access: &mut Access) {
        access.tokens = Some("print-4".into());
        access.principals.as_mut().unwrap().remove("print-2");
    }

    #[test]
    fn each_difference_is_one_finding_that_holds_up_no_restart() {
        assert!(with_node_1(|_| {}).findings.is_empty());
        let check = |change, title: &str| {
            let Overview { findings, pending, .. } = with_node_1(change);
            let found: Vec<_> = findings.iter().map(|it| (it.level, it.title.as_str())).collect();
            assert_eq!((found, pending.len()), (vec![(Level::Look, title)], 0));
        };
        check(lose_shop as fn(&mut Access), "node-1 has different tokens than node-3 and node-4");
        check(
            |it| it.serves_https = false,
            "node-1 serves plain HTTP, but node-3 and node-4 serve HTTPS",
        );
        check(
            |it| it.authorities = "x".into(),
            "node-1 trusts different CAs than node-3 and node-4",
        );
        check(
            |it| {
                (it.secret, it.tokens, it.authorities) = ("x".into(), Some("y".into()), "z".into())
            },
            "node-1 has a different cluster secret than node-3 and node-4",
        );
        let open = with_node_1(|it| it.tokens = None).verdict.detail;
        assert!(open.starts_with("node-1 serves clients without a token."), "{open}");
    }

    #[test]
    fn no_reader_sees_a_fingerprint_and_a_limited_reader_sees_no_principal() {
        let overview = with_node_1(lose_shop);
        assert!(overview.verdict.detail.starts_with("The token or the rights of shop differ."));
        assert!(!serde_json::to_string(&overview).unwrap().contains("print-"));
        let limited = overview.naming_only(|bucket| bucket == "carts");
        assert_eq!(limited.verdict.kind, "tokens_differ");
        assert!(!serde_json::to_string(&limited).unwrap().contains("shop"));
    }
}
