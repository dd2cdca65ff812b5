//! Compares each key's replies with the checker's sequential model, and counts the early requests.
//!
//! Every key holds *elements*: numbers that only one command ever writes to it. A string or an object
//! holds at most one. Each element of a set is judged like a key of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::sequential::{self, Output, Rules, Violation};
use dynamo_types::Instant;

use crate::calls::{Call, Failure, Key, Kind, Operation, Protocol};
use crate::cluster::REPLICATION;
use crate::history::{Calls, describe, to_sequential};
use crate::starts::EARLY;
use crate::verdict::Judgement;

/// A read shows every acknowledged value and member, and nothing else.
const READS: &str = "reads_are_current";
/// `DEL` finds an acknowledged string, which then stays away.
const DELETES: &str = "deletes_are_not_lost";
/// `SET NX` wins exactly if the key has no value.
const CLAIMS: &str = "set_nx_replaces_nothing";
/// The members of a deleted set stay away.
const MEMBERS: &str = "deleted_members_stay_away";
/// A put makes the copies that its bucket asks for, and does not expire by a former setting.
const PUTS: &str = "puts_use_current_settings";
/// No reply is one that the manual does not allow.
const REPLIES: &str = "replies_are_possible";
pub(super) const ALONE: &str = "lone_node_takes_a_put";

pub(crate) const CHECKS: &[(&str, u64)] = &[
    (REPLIES, 0),
    (READS, 1),
    (DELETES, 1),
    (CLAIMS, 1),
    (MEMBERS, 1),
    (PUTS, 1),
    (ALONE, 1),
    (Protocol::Http.fact(), 1),
    (Protocol::Native.fact(), 1),
    (Protocol::Redis.fact(), 1),
    (Disk::Intact.names().1, 1),
    (Disk::Removed.names().1, 1),
    (Disk::Old.names().1, 1),
    (Disk::Empty.names().1, 1),
];

/// The replies of a single copy. No key is read twice after a write with an unknown outcome.
const RULES: Rules = Rules {
    consistent_from: Instant::ZERO,
    delete_may_lose_count: false,
    expiry_tolerance: Duration::ZERO,
};

/// The disk on which a node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    Intact,
    /// The intact disk of a node that was removed while it was down.
    Removed,
    /// A copy from before sets were deleted and collected.
    Old,
    Empty,
}

impl Disk {
    /// The names under which a report counts such starts, and the early Redis commands after them.
    pub(super) const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Intact => ("restart", "early_on_intact_disk"),
            Self::Removed => ("start after removal", "early_after_removal"),
            Self::Old => ("start on old disk", "early_on_old_disk"),
            Self::Empty => ("start on empty disk", "early_on_empty_disk"),
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Start {
    pub(super) node: HostIndex,
    pub(super) disk: Disk,
    /// Times since the beginning of the run.
    pub(super) launched: Duration,
    pub(super) listened: Duration,
}

pub(super) fn judge(keys: &Calls, starts: &[Start], judgement: &mut Judgement) {
    for (key, calls) in keys {
        calls.iter().for_each(|call| count_if_early(call, starts, judgement));
        for index in (0..calls.len()).filter(|index| calls[*index].is_acknowledged()) {
            check_of(key, calls, index, true).inspect(|check| judgement.count(check, 1));
        }
        match first_wrong(key, calls) {
            Ok(None) => {}
            Ok(Some(index)) => {
                let check = check_of(key, calls, index, false).unwrap_or(REPLIES);
                judgement.violation(
                    check,
                    format!("{}: {}", key.name, calls[index]),
                    describe(key, calls),
                );
            }
            Err(ambiguous) => judgement.gap(format!("{}: {ambiguous}", key.name)),
        }
    }
}

/// Counts an early request that a node has answered, for its protocol. Counts those of Redis clients
/// also for the kind of disk.
fn count_if_early(call: &Call, starts: &[Start], judgement: &mut Judgement) {
    let start = starts.iter().find(|start| {
        start.node == call.node && (start.launched..=start.listened + EARLY).contains(&call.began)
    });
    let is_silent = |failure: &Failure| {
        matches!(failure, Failure::Lost(_)) || *failure == Failure::no_connection()
    };
    if let Some(start) = start.filter(|_| !call.outcome.as_ref().is_err_and(is_silent)) {
        judgement.count(call.protocol.fact(), 1);
        judgement.count(start.disk.names().1, (call.protocol == Protocol::Redis).into());
    }
}

/// The index of the first reply that is odd, has too few copies, or contradicts the model.
fn first_wrong(key: &Key, calls: &[Call]) -> Result<Option<usize>, Violation> {
    let has_too_few =
        |call: &Call| call.reply().and_then(|it| it.copies).is_some_and(|it| it < REPLICATION);
    let mut wrong =
        Vec::from_iter(calls.iter().position(|call| call.is_odd() || has_too_few(call)));
    let histories: Vec<Vec<sequential::Call>> = if key.kind == Kind::Set {
        let shown = calls.iter().filter_map(Call::reply).flat_map(|reply| reply.values.clone());
        let elements = BTreeSet::from_iter(written(calls).chain(shown));
        elements.into_iter().map(|element| of_element(calls, element)).collect()
    } else {
        vec![calls.iter().map(to_sequential).collect()]
    };
    for history in histories {
        match sequential::check(&history, &RULES) {
            Ok(_) => {}
            Err(Violation::WrongReply { index, .. }) => wrong.push(index),
            Err(ambiguous @ Violation::TooManyUnknownWrites) => return Err(ambiguous),
        }
    }
    Ok(wrong.into_iter().min())
}

/// The calls of a set, as far as they concern one element.
fn of_element(calls: &[Call], element: i64) -> Vec<sequential::Call> {
    let project = |(index, call): (usize, &Call)| {
        let output = match (call.operation, call.reply()) {
            (Operation::Put(other), _) if other != element => Output::Failed,
            (Operation::Get, Some(reply)) => {
                Output::Value(reply.values.contains(&element).then_some(element))
            }
            // The delete may have found another element.
            (Operation::Delete, Some(reply))
                if reply.is_applied && written(&calls[..index]).any(|other| other != element) =>
            {
                Output::Done
            }
            _ => return to_sequential(call),
        };
        sequential::Call { output, ..to_sequential(call) }
    };
    calls.iter().enumerate().map(project).collect()
}

fn written(calls: &[Call]) -> impl Iterator<Item = i64> {
    calls.iter().filter_map(|call| call.operation.value())
}

/// The check that judges a reply.
fn check_of(key: &Key, calls: &[Call], index: usize, is_right: bool) -> Option<&'static str> {
    let (call, reply) = (&calls[index], calls[index].reply()?);
    let is_delete = |call: &Call| call.operation == Operation::Delete && call.is_acknowledged();
    // A wrong read breaks a check of deletes only if it shows a deleted element.
    let is_of_delete = calls[..index].iter().rposition(is_delete).is_some_and(|delete| {
        is_right || written(&calls[..delete]).any(|element| reply.values.contains(&element))
    });
    match (key.kind, call.operation) {
        (Kind::Object, _) => Some(PUTS),
        (_, Operation::Claim(..)) => Some(CLAIMS),
        (_, Operation::Delete) => Some(DELETES),
        (Kind::Set, Operation::Get) if is_of_delete => Some(MEMBERS),
        (_, Operation::Get) => Some(if is_of_delete { DELETES } else { READS }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Operation::{Claim, Delete, Put};
    use super::*;
    use crate::calls::Reply;
    use crate::calls::examples::{LOST, REFUSED, Step, applied, calls, read};
    use crate::verdict::Verdict;

    fn claim(element: i64, has_won: bool) -> Step {
        (Claim(element, None), applied(has_won))
    }

    fn add(element: i64) -> Step {
        (Put(element), applied(true))
    }

    fn delete(has_found: bool) -> Step {
        (Delete, applied(has_found))
    }

    fn put(copies: u8) -> Step {
        (Put(1), Ok(Reply { copies: Some(copies), ..Reply::applied(true) }))
    }

    /// Judges keys whose calls go to nodes 0, 1, 2 and 3. These nodes have started on the first
    /// `disks` kinds of disk, and native calls come `delay` after the start.
    fn judged(keys: &[(Kind, Protocol, &[Step])], disks: u8, delay: Duration) -> Judgement {
        let key = |(name, (kind, protocol, steps)): (usize, &(Kind, Protocol, &[Step]))| {
            let mut calls = calls(*protocol, steps);
            if *protocol == Protocol::Native {
                calls[0].began += delay;
            }
            (Key::typed(0, *kind, name), calls)
        };
        let start = |(node, disk): (u8, Disk)| {
            let listened = Duration::from_secs(node.into());
            Start { node: HostIndex(node), disk, launched: listened, listened }
        };
        let starts =
            (0..disks).zip([Disk::Intact, Disk::Removed, Disk::Old, Disk::Empty]).map(start);
        let mut judgement = Judgement::default();
        judge(&keys.iter().enumerate().map(key).collect(), &Vec::from_iter(starts), &mut judgement);
        judgement.require(CHECKS, &[(ALONE, 1)].into());
        judgement
    }

    fn broken_check(kind: Kind, steps: &[Step]) -> Option<&'static str> {
        judged(&[(kind, Protocol::Redis, steps)], 0, Duration::ZERO).broken()
    }

    #[test]
    fn each_wrong_reply_breaks_its_check() {
        let won = || claim(1, true);
        let cases: [(Kind, &[Step], &str); 12] = [
            (Kind::String, &[won(), read(&[])], READS),
            (Kind::String, &[(Claim(1, None), REFUSED), read(&[1])], READS),
            (Kind::String, &[won(), (Claim(2, None), LOST), read(&[2])], READS),
            (Kind::String, &[won(), claim(2, true)], CLAIMS),
            (Kind::String, &[claim(1, false)], CLAIMS),
            (Kind::String, &[won(), delete(false)], DELETES),
            (Kind::String, &[won(), delete(true), read(&[]), read(&[1])], DELETES),
            (Kind::Set, &[add(1), delete(false)], DELETES),
            (Kind::Set, &[add(1), delete(true), (Put(2), LOST), read(&[1, 2])], MEMBERS),
            (Kind::Set, &[add(1), delete(true), add(2), read(&[])], READS),
            (Kind::Object, &[put(1)], PUTS),
            (Kind::Object, &[put(3), read(&[])], PUTS),
        ];
        for (kind, steps, check) in cases {
            assert_eq!(broken_check(kind, steps), Some(check), "{steps:?}");
        }
    }

    #[test]
    fn a_command_with_an_unknown_outcome_may_or_may_not_count() {
        for found in [&[][..], &[1]] {
            assert_eq!(broken_check(Kind::String, &[(Claim(1, None), LOST), read(found)]), None);
            assert_eq!(
                broken_check(Kind::String, &[claim(1, true), (Delete, LOST), read(found)]),
                None
            );
        }
    }

    #[test]
    fn a_run_holds_only_with_facts_for_every_check_and_early_requests_of_every_kind() {
        let string = [claim(1, true), claim(2, false), read(&[1]), delete(true), read(&[])];
        let sound: [(Kind, Protocol, &[Step]); 4] = [
            (Kind::Set, Protocol::Redis, &[add(1), delete(true), add(2), read(&[2])]),
            (Kind::String, Protocol::Redis, &string),
            (Kind::Object, Protocol::Http, &[put(3), read(&[1])]),
            (Kind::Object, Protocol::Native, &[put(3)]),
        ];
        assert_eq!(judged(&sound, 4, Duration::ZERO).verdict(), Verdict::Held);
        let lacks = |judgement: Judgement, name: &str| {
            assert!(matches!(judgement.verdict(), Verdict::Unknown(why) if why.contains(name)));
        };
        lacks(judged(&sound, 3, Duration::ZERO), "early_on_empty_disk");
        lacks(judged(&sound[1..], 4, Duration::ZERO), MEMBERS);
        lacks(judged(&sound, 4, EARLY * 2), "early_native_requests");
        for outcome in [LOST, Err(Failure::no_connection())] {
            let silent = [(Kind::Object, Protocol::Native, &[(Put(1), outcome)][..])];
            lacks(
                judged(&[&sound[..3], &silent].concat(), 4, Duration::ZERO),
                "early_native_requests",
            );
        }
    }
}
