//! Replays each key's commands on a single copy, and compares the replies.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Command, Disk, Element, Exchange, KeyHistory, Kind, Reply, Start};
use crate::calls::Failure;
use crate::cluster::REPLICATION;
use crate::starts::{EARLY, Protocol};
use crate::verdict::{Judgement, Verdict};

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

/// Judges all keys. The verdict shows one wrong reply, and counts the keys that fail each check.
pub(super) fn judge(keys: &[KeyHistory], starts: &[Start]) -> Judgement {
    let mut checked = count_early_requests(keys, starts);
    checked.extend([READS, DELETES, CLAIMS, MEMBERS, PUTS].map(|check| (check, 0)));
    let (mut first, mut failures) = (None, BTreeMap::<&str, usize>::new());
    for key in keys {
        let mut model = Model::default();
        for exchange in &key.exchanges {
            let is_odd = matches!(exchange.outcome, Err(Failure::Odd(_)));
            let verdict =
                if is_odd { Some((REPLIES, false)) } else { model.replay(key.kind, exchange) };
            let Some((check, holds)) = verdict else { continue };
            *checked.entry(check).or_default() += 1;
            if !holds {
                *failures.entry(check).or_default() += 1;
                first.get_or_insert((check, key, exchange));
                // The model does not know what the key holds after a wrong reply.
                break;
            }
        }
    }
    let verdict = if let Some((invariant, key, Exchange { node, request, outcome, .. })) = first {
        let detail =
            format!("{node} answers {request:?} with {outcome:?}; failing keys: {failures:?}");
        Verdict::Broken { invariant, detail, history: key.to_string() }
    } else if let Some((name, _)) = checked.iter().find(|(_, facts)| **facts == 0) {
        Verdict::Unknown(format!("{name} found nothing to look at"))
    } else {
        Verdict::Held
    };
    Judgement { verdict, checked }
}

/// Counts the early requests that a node has answered, for each protocol. Counts those of Redis
/// clients also for each kind of disk.
fn count_early_requests(keys: &[KeyHistory], starts: &[Start]) -> BTreeMap<&'static str, u64> {
    let protocols = [Protocol::Http, Protocol::Native, Protocol::Redis].map(Protocol::fact);
    let names = protocols.into_iter().chain(Disk::ALL.map(|disk| disk.names().1));
    let mut counts: BTreeMap<_, _> = names.map(|name| (name, 0)).collect();
    let exchanges = keys.iter().flat_map(|key| &key.exchanges);
    for exchange in exchanges.filter(|it| !matches!(it.outcome, Err(Failure::Lost(_)))) {
        let start = starts.iter().find(|start| {
            start.node == exchange.node
                && (start.launched..=start.listened + EARLY).contains(&exchange.began)
        });
        let Some(start) = start else { continue };
        let (protocol, _) = exchange.request;
        *counts.entry(protocol.fact()).or_default() += 1;
        if protocol == Protocol::Redis {
            *counts.entry(start.disk.names().1).or_default() += 1;
        }
    }
    counts
}

/// What a key holds according to the replies so far.
#[derive(Default)]
struct Model {
    present: BTreeSet<Element>,
    deleted: BTreeSet<Element>,
    /// Elements that a command with an unknown outcome may have written or deleted.
    doubtful: BTreeSet<Element>,
}

impl Model {
    /// Applies a command. Returns the check that judges its reply, and whether the reply is right.
    fn replay(&mut self, kind: Kind, exchange: &Exchange) -> Option<(&'static str, bool)> {
        let (exists, is_certain) = (!self.present.is_empty(), self.doubtful.is_empty());
        match (exchange.request.1, &exchange.outcome) {
            (_, Err(Failure::Refused(_))) | (Command::Read, Err(_)) => None,
            (Command::Claim(element) | Command::Add(element) | Command::Put(element), Err(_)) => {
                self.doubtful.insert(element);
                None
            }
            (Command::Delete, Err(_)) => {
                self.doubtful.append(&mut self.present);
                None
            }
            (Command::Claim(element), Ok(Reply::Changed(has_won))) => {
                self.present.extend(has_won.then_some(element));
                (exists || is_certain).then_some((CLAIMS, *has_won != exists))
            }
            (Command::Add(element), Ok(Reply::Changed(_))) => {
                self.present.insert(element);
                None
            }
            (Command::Put(element), Ok(Reply::Stored(copies))) => {
                self.present.insert(element);
                Some((PUTS, *copies >= REPLICATION))
            }
            (Command::Delete, Ok(Reply::Changed(has_found))) => {
                self.deleted.append(&mut self.present);
                (exists || is_certain).then_some((DELETES, *has_found == exists))
            }
            (Command::Read, Ok(Reply::Found(found))) => {
                let is_right = found.difference(&self.doubtful).eq(&self.present);
                // A wrong read breaks a check of deletes only if it shows a deleted element.
                let is_of_delete = if is_right {
                    !self.deleted.is_empty()
                } else {
                    !found.is_disjoint(&self.deleted)
                };
                let check = match kind {
                    Kind::Object => PUTS,
                    Kind::Set if is_of_delete => MEMBERS,
                    Kind::String if is_of_delete => DELETES,
                    Kind::Set | Kind::String => READS,
                };
                Some((check, is_right))
            }
            (_, Ok(_)) => Some(("replies_fit_commands", false)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamo_checker::history::HostIndex;

    use super::Command::{Add, Claim, Delete, Put, Read};
    use super::Reply::{Changed, Stored};
    use super::*;
    use crate::restarts::object;

    type Step = (Command, Result<Reply, Failure>);
    const LOST: Result<Reply, Failure> = Err(Failure::Lost(String::new()));
    const WON: Step = (Claim(1), Ok(Changed(true)));
    const DELETED: Step = (Delete, Ok(Changed(true)));
    const ADDED: Step = (Add(1), Ok(Changed(true)));

    fn read(elements: &[Element]) -> Step {
        (Read, Ok(Reply::Found(elements.iter().copied().collect())))
    }

    /// A history whose commands go to nodes 0, 1, 2 and so on, at the beginning of the run.
    fn key(kind: Kind, protocol: Protocol, steps: &[Step]) -> KeyHistory {
        let exchanges = (0..).zip(steps.iter().cloned()).map(|(node, (command, outcome))| {
            let (began, ended) = (Duration::ZERO, Duration::ZERO);
            Exchange { request: (protocol, command), node: HostIndex(node), began, ended, outcome }
        });
        KeyHistory { name: object("test", "key"), kind, exchanges: exchanges.collect() }
    }

    fn broken_check(kind: Kind, steps: &[Step]) -> Option<&'static str> {
        match judge(&[key(kind, Protocol::Redis, steps)], &[]).verdict {
            Verdict::Broken { invariant, .. } => Some(invariant),
            Verdict::Held | Verdict::Unknown(_) => None,
        }
    }

    /// A sound run, in which each of four nodes starts on another kind of disk.
    fn sound_run() -> (Vec<KeyHistory>, Vec<Start>) {
        let string = [WON, (Claim(2), Ok(Changed(false))), read(&[1]), DELETED, read(&[])];
        let keys = vec![
            key(Kind::String, Protocol::Redis, &string),
            key(
                Kind::Set,
                Protocol::Redis,
                &[ADDED, DELETED, (Add(2), Ok(Changed(true))), read(&[2])],
            ),
            key(Kind::Object, Protocol::Http, &[(Put(1), Ok(Stored(3))), read(&[1])]),
            key(Kind::Object, Protocol::Native, &[(Put(1), Ok(Stored(3)))]),
        ];
        let (launched, listened) = (Duration::ZERO, Duration::ZERO);
        let start = |(node, disk)| Start { node: HostIndex(node), disk, launched, listened };
        (keys, (0..).zip(Disk::ALL).map(start).collect())
    }

    #[test]
    fn each_wrong_reply_breaks_its_check() {
        let refused = (Claim(1), Err(Failure::Refused("not-ready".into())));
        type Case<'a> = (Kind, &'a [Step], &'a str);
        let cases: [Case<'_>; 11] = [
            (Kind::String, &[WON, read(&[])], READS),
            (Kind::String, &[refused, read(&[1])], READS),
            (Kind::String, &[WON, (Claim(2), LOST), read(&[2])], READS),
            (Kind::String, &[WON, (Claim(2), Ok(Changed(true)))], CLAIMS),
            (Kind::String, &[(Claim(1), Ok(Changed(false)))], CLAIMS),
            (Kind::String, &[WON, (Delete, Ok(Changed(false)))], DELETES),
            (Kind::String, &[WON, DELETED, read(&[]), read(&[1])], DELETES),
            (Kind::Set, &[ADDED, DELETED, (Add(2), LOST), read(&[1, 2])], MEMBERS),
            (Kind::Set, &[ADDED, DELETED, (Add(2), Ok(Changed(true))), read(&[])], READS),
            (Kind::Object, &[(Put(1), Ok(Stored(1)))], PUTS),
            (Kind::Object, &[(Put(1), Ok(Stored(3))), read(&[])], PUTS),
        ];
        for (kind, steps, check) in cases {
            assert_eq!(broken_check(kind, steps), Some(check), "{steps:?}");
        }
    }

    #[test]
    fn a_command_with_an_unknown_outcome_may_or_may_not_count() {
        for found in [&[][..], &[1]] {
            assert_eq!(broken_check(Kind::String, &[(Claim(1), LOST), read(found)]), None);
            assert_eq!(broken_check(Kind::String, &[WON, (Delete, LOST), read(found)]), None);
        }
    }

    #[test]
    fn a_run_holds_only_with_facts_for_every_check_and_early_requests_of_every_kind() {
        let (keys, starts) = sound_run();
        assert_eq!(judge(&keys, &starts).verdict, Verdict::Held);
        let lacks = |keys: &[KeyHistory], starts: &[Start], name: &str| {
            let lack = Verdict::Unknown(format!("{name} found nothing to look at"));
            assert_eq!(judge(keys, starts).verdict, lack);
        };
        lacks(&keys, &starts[..3], "early_on_empty_disk");
        lacks(&[&keys[..1], &keys[2..]].concat(), &starts, MEMBERS);
        let mut changed = keys.clone();
        changed[3].exchanges[0].began = EARLY * 2;
        lacks(&changed, &starts, "early_native_requests");
        changed[3] = key(Kind::Object, Protocol::Native, &[(Put(1), LOST)]);
        lacks(&changed, &starts, "early_native_requests");
    }
}
