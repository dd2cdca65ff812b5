//! Finds reads that are older than a write which was acknowledged before they began.
//!
//! The checker demands fresh answers only of strict reads in buckets with siblings, because faults
//! and wrong clocks excuse the others. A drill without kills has neither excuse.

use std::collections::BTreeMap;

use dynamo_checker::history::{History, KeyIndex, Outcome, Read, Write, WriteId, WriteKind};
use dynamo_types::Instant;

/// The writes to one key.
pub(super) struct Writes<'a> {
    history: &'a History,
    all: Vec<(WriteId, &'a Write)>,
    /// For each put, the writes whose clients had read it.
    children: BTreeMap<WriteId, Vec<&'a Write>>,
}

impl<'a> Writes<'a> {
    pub(super) fn of(history: &'a History, key: KeyIndex) -> Self {
        let mut children: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, write) in history.writes_to(key) {
            write
                .parents
                .iter()
                .for_each(|parent| children.entry(*parent).or_default().push(write));
        }
        Self { history, all: history.writes_to(key).collect(), children }
    }

    /// An earlier write that the read should reflect and does not.
    pub(super) fn missed_by(&self, read: &Read) -> Option<WriteId> {
        let is_put = |write: &Write| write.kind == WriteKind::Value;
        let shows = |id| read.writes().any(|shown| shown == id);
        let mut earlier = self.all.iter().filter(|(_, write)| is_acknowledged(write, read.invoked));
        let missed = if self.history.key(read.key).last_write_wins {
            // Of two writes that did not overlap, the later one wins. If the read shows no value,
            // any delete may be the winner.
            let winners = self.all.iter().filter(|(id, write)| {
                shows(*id)
                    || (read.values.is_empty() && !is_put(write) && write.invoked < read.ended)
            });
            let newest = winners.filter_map(|(_, write)| write.ended).max();
            earlier.find(|(_, write)| Some(write.invoked) > newest)
        } else {
            let may_be_replaced = |id| self.children(id).any(|child| child.invoked < read.ended);
            earlier.find(|(id, write)| is_put(write) && !shows(*id) && !may_be_replaced(*id))
        };
        missed.map(|(id, _)| *id)
    }

    /// A put that the read shows although an earlier write has replaced it. A put that its client
    /// resent is exempt, because it may have a second version.
    pub(super) fn replaced_in(&self, read: &Read) -> Option<WriteId> {
        let was_resent =
            |put: &Write| put.attempts.get(1).is_some_and(|second| Some(second.sent) <= put.ended);
        read.writes().find(|id| {
            self.children(*id).any(|child| is_acknowledged(child, read.invoked))
                && !was_resent(self.history.write(*id))
        })
    }

    fn children(&self, put: WriteId) -> impl Iterator<Item = &Write> {
        self.children.get(&put).into_iter().flatten().copied()
    }
}

fn is_acknowledged(write: &Write, before: Instant) -> bool {
    matches!(write.outcome, Outcome::Acknowledged(_)) && write.ended.is_some_and(|at| at < before)
}

#[cfg(test)]
mod tests {
    use dynamo_checker::history::{Attempt, HostIndex, KeyFacts, Seen};
    use dynamo_messages::Receipt;

    use super::*;
    use dynamo_chaos::workload::Workload;

    const KEY: KeyIndex = KeyIndex(0);

    /// Put 0 from time 10 to 15, put 1 over it from 20 to 25, and a delete of that from 30 to 35.
    fn history(last_write_wins: bool) -> History {
        let facts =
            KeyFacts { last_write_wins, ..Workload::of_profiles(0..1).facts(KEY, Vec::new()) };
        let receipt = Receipt { copies: 2, synced: 2, nodes: 2, zones: 2, hints: 0 };
        let write = |number: u32| Write {
            key: KEY,
            client: 0,
            kind: if number < 2 { WriteKind::Value } else { WriteKind::Delete },
            parents: Vec::from_iter(number.checked_sub(1).map(WriteId)),
            w: 2,
            invoked: Instant(10 * u64::from(number) + 10),
            ended: Some(Instant(10 * u64::from(number) + 15)),
            attempts: Vec::new(),
            outcome: Outcome::Acknowledged(receipt),
        };
        History { keys: vec![facts], writes: (0..3).map(write).collect(), reads: Vec::new() }
    }

    /// The write that a read misses, and the replaced put that it shows.
    fn judge(history: &History, at: u64, shown: Option<u32>) -> [Option<u32>; 2] {
        let read = Read {
            key: KEY,
            client: 1,
            host: HostIndex(0),
            r: 2,
            strict: false,
            invoked: Instant(at),
            ended: Instant(at + 1),
            values: Vec::from_iter(shown.map(WriteId).map(Seen::Write)),
            after_convergence: false,
        };
        let writes = Writes::of(history, KEY);
        [writes.missed_by(&read), writes.replaced_in(&read)].map(|id| id.map(|id| id.0))
    }

    #[test]
    fn a_read_may_miss_a_write_only_until_it_is_acknowledged() {
        for history in [false, true].map(history) {
            for (at, shown) in [(12, None), (22, Some(0)), (22, Some(1)), (32, None), (37, None)] {
                assert_eq!(judge(&history, at, shown), [None, None], "{shown:?} at {at}");
            }
            assert_eq!(judge(&history, 17, None), [Some(0), None]);
            assert_eq!(judge(&history, 27, Some(0)), [Some(1), Some(0)]);
            assert_eq!(judge(&history, 37, Some(1))[1], Some(1));
        }
    }

    #[test]
    fn a_blind_put_hides_an_earlier_one_only_where_the_last_write_wins() {
        for (last_write_wins, missed) in [(false, Some(0)), (true, None)] {
            let mut history = history(last_write_wins);
            history.writes[1].parents.clear();
            assert_eq!(judge(&history, 27, Some(1)), [missed, None]);
        }
    }

    #[test]
    fn a_resend_by_the_client_excuses_a_replaced_put_and_one_by_the_audit_does_not() {
        for (resent, replaced) in [(22, None), (99, Some(1))] {
            let mut history = history(false);
            let attempt = |at| Attempt { host: HostIndex(0), sent: Instant(at) };
            history.writes[1].attempts = vec![attempt(20), attempt(resent)];
            assert_eq!(judge(&history, 37, Some(1)), [None, replaced]);
        }
    }
}
