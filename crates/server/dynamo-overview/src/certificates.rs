//! The findings about certificates near or past their end.

use std::ops::RangeBounds;

use crate::facts::Facts;
use crate::findings::{Finding, Level};
use crate::words::{duration, list};

pub(crate) fn expired(facts: &Facts) -> Option<Finding> {
    first(facts, ..1, Level::Act, "certificate_expired")
}

pub(crate) fn expiring(facts: &Facts) -> Option<Finding> {
    first(facts, 1.., Level::Look, "certificate_expires")
}

/// The finding about the certificate that ends first, among those with this many seconds left.
fn first(
    facts: &Facts,
    seconds: impl RangeBounds<u64>,
    level: Level,
    kind: &'static str,
) -> Option<Finding> {
    let all = facts.reports().flat_map(|(_, figures)| &figures.expiring_certificates);
    let (name, left) =
        all.filter(|(_, left)| seconds.contains(*left)).min_by_key(|(_, left)| **left)?;
    let nodes = facts.reporting(|figures| {
        figures.expiring_certificates.get(name).is_some_and(|left| seconds.contains(left))
    });
    let (what, remedy) = match name.as_str() {
        "authority" => ("authority", "Replace it with `dynamo-node renew --authority`."),
        "https" => ("HTTPS certificate", "Renew it where it was issued, and reload the node."),
        _ => ("certificate", "Run `dynamo-node renew`, copy the files, and reload the node."),
    };
    let when = match left {
        0 => "has expired".to_owned(),
        _ => format!("expires in {}", duration(*left)),
    };
    Some(Finding {
        level,
        kind,
        title: format!("The {what} of {} {when}", list(&nodes)),
        detail: format!("New connections fail once it has expired. {remedy}"),
        since: None,
        commands: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use crate::Overview;
    use crate::testing::cluster;

    #[test]
    fn the_expired_certificate_and_the_next_one_are_named() {
        let mut facts = cluster(3, 8);
        let ends = [(0, "node", 29), (1, "node", 3), (1, "authority", 9), (2, "https", 0)];
        for (index, name, days) in ends {
            let figures = facts.members[index].figures.as_mut().unwrap();
            figures.expiring_certificates.insert(name.into(), days * 86_400);
        }
        let findings = Overview::of(facts).findings;
        assert_eq!(
            findings.iter().map(|finding| finding.title.as_str()).collect::<Vec<_>>(),
            [
                "The HTTPS certificate of node-3 has expired",
                "The certificate of node-1 and node-2 expires in 3 days"
            ]
        );
    }
}
