//! Typed values merge as specified, and lose no update.
//!
//! 1. Every outcome, every new version and every row of a complete copy matches the specification for
//!    the updates that it knows.
//! 2. After healing, all replicas show what the surviving updates specify. Every acknowledged update
//!    is among them, and no failed one. None is there twice, unless its application sent it again or it
//!    only overwrites. Every answer has the outcomes of the run that survives, or says that they are lost.
//! 3. No removed item returns: a complete copy shows the same with and without the updates that some
//!    replica has collected.
//!
//! The guarantees excuse a difference from the specification after either of two events.
//!
//! - A node has relied on a settled version, and a concurrent one reached its first replica more than
//!   a settling period later. It waited in a hint, or a node made it from an outdated copy while it
//!   was cut off.
//! - An outdated copy has brought back a replaced version, and no other replica could correct it. Either
//!   N is 1, or the node updated the key while it was isolated.
//!
//! Even then, every acknowledged update must count once. An isolated node may also serve an outdated
//! copy (history 81). Commands that make no version there count as a stale read: each outcome must be
//! `Unavailable` or match that copy, even if it holds a deleted value. If a hint adds a newer sibling
//! to such a copy, neither the row nor its gets are compared with the specification.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_datatypes::specification::{Effect, Specification};
use dynamo_datatypes::{Command, CommandError, Outcome, State, Writer};
use dynamo_messages::Updated;
use dynamo_types::{ActorId, Instant, RequestId, WallTime};
use dynamo_versioning::{Dot, DotSet, Hlc};

use super::Violation;
use crate::evidence::Evidence;
use crate::excuses::{DISKS_LOST, LATE_HINT, OVERWROTE_TWICE, SENT_AGAIN};
use crate::history::seconds;
use crate::typed::{End, Run, Step, TypedKey};

/// The name of this invariant.
pub const NAME: &str = "typed_values_merge";

/// The time of what is found after the run.
const END: Instant = Instant(u64::MAX);

/// Updates, by their places in [`Replay::versions`].
type Known = BTreeSet<usize>;

/// Checks all typed keys. Returns how many outcomes, rows and updates it has judged.
///
/// # Errors
/// The first difference.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for key in &evidence.typed_keys {
        let mut replay = Replay::new(key);
        let finding = replay
            .compare_with_specification(evidence)
            .and_then(|()| replay.judge_updates(evidence))
            .err();
        if let Some(finding) = finding {
            return Err(Violation {
                invariant: NAME,
                key: None,
                detail: format!("{}: {finding}", key.name),
            });
        }
        checked += replay.checked;
    }
    Ok(checked)
}

struct Version<'a> {
    dot: Dot,
    request: Option<RequestId>,
    state: &'a State,
    effect: Effect,
    /// The version itself, and all that it was built on.
    known: Known,
    /// What replicas had collected when a complete copy made it.
    collected: Known,
}

struct Replay<'a> {
    key: &'a TypedKey,
    versions: Vec<Version<'a>>,
    places: BTreeMap<Dot, usize>,
    collected: Known,
    /// Each step that relied on settled versions: those versions, and all that the step knew.
    reliances: Vec<(&'a DotSet, Known)>,
    checked: u64,
}

impl<'a> Replay<'a> {
    fn new(key: &'a TypedKey) -> Self {
        let (versions, places, collected, reliances) = Default::default();
        Self { key, versions, places, collected, reliances, checked: 0 }
    }

    fn compare_with_specification(&mut self, evidence: &Evidence) -> Result<(), String> {
        let TypedKey { steps, rows, merges, healed, revived_in_only_copy_at: revived_at, .. } =
            self.key;
        // Each difference with its time. All steps are replayed first, because the excuse looks at them.
        let mut differences = Vec::new();
        for step in steps {
            let why = self.replay(step).err();
            differences.extend(why.map(|why| (step.at, format!("at {}, {why}", seconds(step.at)))));
        }
        for row in merges {
            let newest = row.iter().filter_map(|dot| self.time_of(*dot)).max();
            let why =
                self.compare("a row", row, &self.known_by(row), newest.unwrap_or(WallTime(0)));
            let at = rows.iter().find(|(_, stored)| stored == row).map_or(END, |(at, _)| *at);
            differences.extend(why.err().map(|why| (at, why)));
        }
        if let Some((now, rows)) = healed {
            let surviving = self.surviving();
            for row in rows {
                let why = self.compare("a healed replica", row, &surviving, *now).err();
                differences.extend(why.map(|why| (END, why)));
            }
        }
        let Some((at, why)) = differences.into_iter().min() else { return Ok(()) };
        let excused_from = self.first_use_of_late_version().into_iter().chain(*revived_at).min();
        let is_excused = excused_from.is_some_and(|from| from <= at);
        if evidence.excuses.allow(LATE_HINT, is_excused) { Ok(()) } else { Err(why) }
    }

    fn replay(&mut self, step: &'a Step) -> Result<(), String> {
        let known = self.known_by(&step.base);
        let collected = if step.is_complete { self.collected.clone() } else { Known::new() };
        if !step.settled.is_empty() {
            self.reliances.push((&step.settled, &known | &collected));
        }
        let Some(run) = &step.run else {
            self.collected.extend(known);
            return Ok(());
        };
        let mut result = Ok(());
        if !collected.is_subset(&known) {
            let (all, now) = (&known | &collected, run.now.max(step.wall));
            result = self.compare("a complete copy", &step.base, &all, now);
        }
        let (commands, outcomes) = available(run, step.is_complete);
        let unused = (Dot::new(ActorId(0), 0), Hlc(u64::MAX));
        let (dot, timestamp) = run.version.as_ref().map_or(unused, |(dot, hlc, _)| (*dot, *hlc));
        let mut writer = Writer::new(dot, timestamp, run.now);
        writer.generation =
            run.request.map_or(dot, |request| Writer::generation_of(request, &run.commands, dot));
        writer.limits_unseen_increments = run.has_read_quorum;
        let (wanted, effect) = self.specified(&known).update_by(&writer, &commands);
        self.checked += 1;
        if outcomes != wanted {
            let base = &step.base;
            result = result
                .and(Err(format!("{commands:?} on {base:?} give {outcomes:?}, not {wanted:?}")));
        }
        if let Some((_, _, state)) = &run.version {
            let mut known = known;
            known.insert(self.versions.len());
            self.places.insert(dot, self.versions.len());
            let request = run.request;
            self.versions.push(Version {
                dot,
                request,
                state,
                effect,
                known: known.clone(),
                collected,
            });
            result = result.and(self.compare("a new version", &[dot], &known, run.now));
        }
        result
    }

    /// Compares the merge of some versions with the specification for the `known` updates.
    fn compare(
        &mut self,
        what: &str,
        dots: &[Dot],
        known: &Known,
        now: WallTime,
    ) -> Result<(), String> {
        let mut state = State::default();
        for dot in dots {
            let place = self.places.get(dot).ok_or_else(|| format!("no node has made {dot}"))?;
            state.merge(self.versions[*place].state);
        }
        let found = state.read(now, &[Command::Read]);
        let wanted = [Outcome::Snapshot(self.specified(known).snapshot(now))];
        self.checked += 1;
        if found == wanted {
            Ok(())
        } else {
            Err(format!("{what} with {dots:?} shows {found:?}, not {wanted:?}"))
        }
    }

    fn judge_updates(&mut self, evidence: &Evidence) -> Result<(), String> {
        if self.key.healed.is_none() {
            return Ok(());
        }
        let (surviving, excuses) = (self.surviving(), &evidence.excuses);
        let losses = evidence.lost_disks.iter().filter(|(_, host)| self.key.holders.contains(host));
        let lost_disks = losses.count();
        for (request, update) in &self.key.updates {
            let own = surviving.iter().map(|place| &self.versions[*place]);
            let dots: Vec<Dot> =
                own.filter(|it| it.request == Some(*request)).map(|it| it.dot).collect();
            let may_run_twice = || {
                excuses.allow(SENT_AGAIN, update.was_sent_again)
                    || excuses.allow(OVERWROTE_TWICE, update.only_overwrites)
            };
            let finding = match &update.end {
                _ if dots.len() > 1 && !may_run_twice() => "counts twice",
                End::Failed if !dots.is_empty() => "has failed, but counts",
                End::Answered(answer) if !self.has_given(*request, answer, &[]) => {
                    "was answered with outcomes that no node has computed"
                }
                End::Answered(answer)
                    if !self.has_given(*request, answer, &dots) && !may_run_twice() =>
                {
                    "was answered by another run than the one that counts"
                }
                // Each lost disk may cost one copy.
                End::Answered(Updated { receipt: Some(receipt), .. })
                    if dots.is_empty()
                        && receipt.synced > 0
                        && !excuses
                            .allow(DISKS_LOST, usize::from(receipt.synced) <= lost_disks) =>
                {
                    "was acknowledged, but is lost"
                }
                End::Answered(_) | End::Failed | End::Unknown => {
                    self.checked += 1;
                    continue;
                }
            };
            return Err(format!("the update {request} {finding}"));
        }
        Ok(())
    }

    /// Whether a run of this update had the answer's outcomes. If there are `dots`, it must have made one.
    fn has_given(&self, request: RequestId, answer: &Updated, dots: &[Dot]) -> bool {
        let is_lost =
            |told: &Outcome| answer.is_repeat && *told == Outcome::Failed(CommandError::ResultLost);
        self.runs().filter(|run| run.request == Some(request)).any(|run| {
            let mut pairs = run.outcomes.iter().zip(&answer.outcomes);
            (dots.is_empty() || run.version.as_ref().is_some_and(|made| dots.contains(&made.0)))
                && run.outcomes.len() == answer.outcomes.len()
                && pairs.all(|(computed, told)| computed == told || is_lost(told))
        })
    }

    /// When a node first used a version that had missed the wait of a settled point on which a node has
    /// relied, for a reason that the guarantees name.
    fn first_use_of_late_version(&self) -> Option<Instant> {
        let mut arrivals: BTreeMap<usize, Instant> = BTreeMap::new();
        for (at, row) in &self.key.rows {
            self.known_by(row)
                .into_iter()
                .for_each(|place| _ = arrivals.entry(place).or_insert(*at));
        }
        let is_late_for = |place: usize, settled: usize| {
            let version = &self.versions[place];
            let due = arrivals.get(&settled).map(|at| *at + self.key.settling_period);
            let TypedKey { hinted, made_beside_outdated_copy, .. } = self.key;
            (hinted.contains(&version.dot) || made_beside_outdated_copy.contains(&version.dot))
                && !version.known.contains(&settled)
                && !version.collected.contains(&settled)
                && due.is_some_and(|due| arrivals.get(&place).is_none_or(|at| *at > due))
        };
        let late = self.reliances.iter().flat_map(|(dots, known)| {
            let settled =
                move || known.iter().filter(|place| dots.contains(self.versions[**place].dot));
            let unknown = (0..self.versions.len()).filter(|place| !known.contains(place));
            unknown.filter(move |place| settled().any(|settled| is_late_for(*place, *settled)))
        });
        late.filter_map(|place| self.first_use(place, &arrivals)).min()
    }

    /// When a version first reached a replica, or any step. A lost one can change nothing.
    fn first_use(&self, place: usize, arrivals: &BTreeMap<usize, Instant>) -> Option<Instant> {
        let dot = self.versions[place].dot;
        let step = self.key.steps.iter().find(|step| step.base.contains(&dot));
        step.map(|step| step.at).into_iter().chain(arrivals.get(&place).copied()).min()
    }

    /// The updates that replicas hold after healing, or have collected.
    fn surviving(&self) -> Known {
        let rows = self.key.healed.iter().flat_map(|(_, rows)| rows);
        rows.fold(self.collected.clone(), |all, row| &all | &self.known_by(row))
    }

    fn known_by(&self, dots: &[Dot]) -> Known {
        let places = dots.iter().filter_map(|dot| self.places.get(dot));
        places.flat_map(|place| &self.versions[*place].known).copied().collect()
    }

    fn specified(&self, known: &Known) -> Specification {
        Specification::after(known.iter().map(|place| &self.versions[*place].effect))
    }

    fn time_of(&self, dot: Dot) -> Option<WallTime> {
        let has_made = |run: &&Run| run.version.as_ref().is_some_and(|version| version.0 == dot);
        self.runs().find(has_made).map(|run| run.now)
    }

    fn runs(&self) -> impl Iterator<Item = &'a Run> {
        self.key.steps.iter().filter_map(|step| step.run.as_ref())
    }
}

/// The commands with their outcomes, except those that a node without a complete copy has refused.
fn available(run: &Run, is_complete: bool) -> (Vec<Command>, Vec<Outcome>) {
    let pairs = run.commands.iter().cloned().zip(run.outcomes.iter().cloned());
    pairs
        .filter(|(_, outcome)| {
            is_complete || *outcome != Outcome::Failed(CommandError::Unavailable)
        })
        .unzip()
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use dynamo_datatypes::Writer;
    use dynamo_messages::Receipt;
    use dynamo_types::{Bucket, Key, ObjectName};

    use super::*;
    use crate::typed::ClientUpdate;

    fn at(second: u64) -> Instant {
        Duration::from_secs(second).into()
    }

    fn dot(number: u64) -> Dot {
        Dot::new(ActorId(number), 1)
    }

    fn add(member: &'static str) -> Command {
        Command::AddMembers { members: vec![member.into()] }
    }

    fn key() -> TypedKey {
        let name = ObjectName { bucket: Bucket::redis(0), key: Key::new("k").unwrap() };
        TypedKey::new(name, Duration::from_secs(10))
    }

    /// Makes version `number` from version `base`. It is acknowledged, and stored at `second`.
    fn update(key: &mut TypedKey, number: u64, base: Option<u64>, command: Command, second: u64) {
        let versions = key.steps.iter().filter_map(|step| step.run.as_ref()?.version.clone());
        let parent = versions.into_iter().find(|version| Some(version.0) == base.map(dot));
        let mut state = parent.map(|version| version.2).unwrap_or_default();
        let (request, now, commands) = (RequestId(number.into()), WallTime(1), vec![command]);
        let outcomes = state.update(Writer::new(dot(number), Hlc(number), now), &commands).outcomes;
        let answer =
            Updated::new(outcomes.clone(), Some(Receipt { synced: 2, ..Receipt::default() }));
        let only_overwrites = Command::only_overwrite(&commands);
        key.updates.insert(
            request,
            ClientUpdate { only_overwrites, was_sent_again: false, end: End::Answered(answer) },
        );
        let version = Some((dot(number), Hlc(number), state));
        let run = Some(Run {
            request: Some(request),
            commands,
            now,
            has_read_quorum: false,
            outcomes,
            version,
        });
        let base = base.map(dot).into_iter().collect();
        key.steps.push(Step {
            at: at(0),
            wall: WallTime(1),
            base,
            settled: DotSet::new(),
            is_complete: true,
            run,
        });
        key.rows.push((at(second), vec![dot(number)]));
    }

    fn verdict(mut key: TypedKey, healed: &[u64]) -> Result<u64, String> {
        key.healed = Some((WallTime(1), vec![healed.iter().copied().map(dot).collect()]));
        check(&Evidence { typed_keys: vec![key], ..Evidence::default() })
            .map_err(|found| found.detail)
    }

    fn two_increments() -> TypedKey {
        let mut key = key();
        (1..=2).for_each(|number| update(&mut key, number, None, Command::Increment { by: 1 }, 1));
        key
    }

    #[test]
    fn every_acknowledged_update_counts_once_and_no_failed_one() {
        assert!(verdict(two_increments(), &[1, 2]).unwrap() > 0);
        assert!(verdict(two_increments(), &[1]).unwrap_err().contains("is lost"));
        let mut failed = two_increments();
        failed.updates.get_mut(&RequestId(2)).unwrap().end = End::Failed;
        assert!(verdict(failed, &[1, 2]).unwrap_err().contains("has failed"));
        let mut twice = two_increments();
        twice.steps[1].run.as_mut().unwrap().request = Some(RequestId(1));
        assert!(verdict(twice, &[1, 2]).unwrap_err().contains("counts twice"));
    }

    #[test]
    fn the_answer_to_a_retry_is_that_of_its_run_or_lost() {
        let lost = Outcome::Failed(CommandError::ResultLost);
        for (told, fine) in
            [(Outcome::Integer(1), true), (lost, true), (Outcome::Integer(2), false)]
        {
            let mut key = two_increments();
            let mut answer = Updated::new(vec![told], None);
            answer.is_repeat = true;
            key.updates.get_mut(&RequestId(2)).unwrap().end = End::Answered(answer);
            assert_eq!(verdict(key, &[1, 2]).is_ok(), fine);
        }
    }

    #[test]
    fn a_wrong_outcome_is_found() {
        let mut key = two_increments();
        key.steps[0].run.as_mut().unwrap().outcomes = vec![Outcome::Integer(2)];
        assert!(verdict(key, &[1, 2]).unwrap_err().contains("not [Integer(1)]"));
    }

    #[test]
    fn a_removed_member_may_return_only_with_a_very_late_hint_or_from_a_cut_off_copy() {
        let in_hint: fn(&mut TypedKey) = |key| _ = key.hinted.insert(dot(3));
        let cut_off: fn(&mut TypedKey) = |key| _ = key.made_beside_outdated_copy.insert(dot(3));
        let cases =
            [(11, in_hint, false), (13, in_hint, true), (13, cut_off, true), (13, |_| {}, false)];
        for (second, reason, is_excused) in cases {
            let mut key = key();
            reason(&mut key);
            update(&mut key, 1, None, add("a"), 1);
            update(&mut key, 2, Some(1), Command::Delete, 2);
            update(&mut key, 3, Some(1), add("b"), second);
            let settled = [1, 2].map(dot).into_iter().collect();
            key.steps.push(Step {
                at: at(12),
                wall: WallTime(1),
                base: vec![dot(2)],
                settled,
                is_complete: true,
                run: None,
            });
            assert_eq!(verdict(key, &[3]).is_ok(), is_excused);
        }
    }

    #[test]
    fn a_removed_member_may_return_with_the_old_disk_of_the_only_copy() {
        for (revived_at, is_excused) in [(Some(13), true), (Some(14), false), (None, false)] {
            let mut key = key();
            key.revived_in_only_copy_at = revived_at.map(at);
            update(&mut key, 1, None, add("a"), 1);
            update(&mut key, 2, Some(1), Command::Delete, 2);
            let (settled, base) = ([1, 2].map(dot).into_iter().collect(), vec![dot(2)]);
            let wall = WallTime(1);
            key.steps.push(Step { at: at(12), wall, base, settled, is_complete: true, run: None });
            update(&mut key, 3, Some(1), add("b"), 13);
            key.steps.last_mut().unwrap().at = at(13);
            assert_eq!(verdict(key, &[3]).is_ok(), is_excused);
        }
    }
}
