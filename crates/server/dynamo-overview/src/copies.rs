//! The findings about a node that runs twice, for example on a cloned machine.

use dynamo_types::NodeId;

use crate::facts::Facts;
use crate::findings::{Finding, Level};
use crate::words::{clause, list};

/// The members' view: they keep a second process of some node out.
pub(crate) fn node_copied(facts: &Facts) -> Option<Finding> {
    let mut copies: Vec<_> = facts.reports().flat_map(|(_, figures)| &figures.copies).collect();
    copies.sort_unstable();
    copies.dedup();
    let addresses: Vec<_> = copies.iter().map(|copy| copy.address.as_str()).collect();
    let mut names: Vec<_> = copies.iter().map(|copy| facts.name(NodeId(copy.node))).collect();
    names.dedup();
    let detail = match addresses[..] {
        [] => return None,
        [address] => format!(
            "A second process runs at {address}, perhaps on a cloned machine. The members refuse it, \
             so it serves nothing. Stop it there, and keep it from starting again."
        ),
        _ => format!(
            "Further processes run at {}, perhaps on cloned machines. The members refuse them, so \
             they serve nothing. Stop them there, and keep them from starting again.",
            list(&addresses)
        ),
    };
    Some(Finding {
        level: Level::Look,
        kind: "node_copied",
        title: clause(&names, "was started twice", "were started twice"),
        detail,
        since: None,
        commands: Vec::new(),
    })
}

/// The copy's view. It is the only finding there: the members that a copy cannot reach are not down.
pub(crate) fn refused_as_copy(facts: &Facts) -> Option<Finding> {
    let refusal = facts.copy_refusal()?;
    let (name, by) = (facts.name(facts.own), facts.name(NodeId(refusal.by)));
    let place = refusal.original.as_ref().map_or_else(String::new, |at| format!(" at {at}"));
    Some(Finding {
        level: Level::Act,
        kind: "refused_as_copy",
        title: format!("This is a second {name}, and it serves nothing"),
        detail: format!(
            "{by} refused this process because {name} was already running{place}. Stop this \
             process, and keep it from starting again. If you meant to move {name} here, stop the \
             other process first, then restart this one."
        ),
        since: None,
        commands: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use crate::Overview;
    use crate::figures::{CopyRefusal, RefusedCopy};
    use crate::testing::{cluster, kill};

    #[test]
    fn a_copy_that_several_members_refuse_is_named_once() {
        let mut facts = cluster(3, 8);
        for member in &mut facts.members[..2] {
            let copy = RefusedCopy { node: 3, address: "10.0.0.9:7100".into() };
            member.figures.as_mut().unwrap().copies.push(copy);
        }
        let verdict = Overview::of(facts).verdict;
        assert_eq!(verdict.title, "node-3 was started twice");
        assert!(verdict.detail.contains("runs at 10.0.0.9:7100,"), "{}", verdict.detail);
    }

    #[test]
    fn a_copy_gives_no_advice_about_the_members_that_refuse_it() {
        let mut facts = cluster(3, 8);
        kill(&mut facts, 2);
        kill(&mut facts, 3);
        let refusal = CopyRefusal { by: 2, original: None };
        facts.members[0].figures.as_mut().unwrap().copy_refusal = Some(refusal);
        let findings = Overview::of(facts).findings;
        assert_eq!(findings.iter().map(|f| f.kind).collect::<Vec<_>>(), ["refused_as_copy"]);
    }
}
