//! State: records that travel between members together with the sender's clock (protocol rule 4).

use dynamo_versioning::{Dot, DotClock, Record};

use super::{Cluster, KEYS, LeftOut};

/// A message in flight to a member.
#[derive(Clone)]
pub(super) struct Message {
    pub(super) to: usize,
    pub(super) key: usize,
    pub(super) record: Record,
    /// The sender and its clock, if the message is state.
    pub(super) state_of: Option<(usize, DotClock)>,
}

/// An exchange that takes several steps.
pub(super) struct Session {
    pub(super) sides: [usize; 2],
    /// The clocks of both sides, from before all records.
    clocks: [Option<DotClock>; 2],
    /// Which keys were exchanged.
    done: [bool; KEYS],
}

/// The most open exchanges. One more, and the oldest breaks off.
const SESSIONS_MAX: usize = 2;

impl Cluster {
    /// Two members meet. Each names the checkpoints of the other that it knows from reports. A disk
    /// that has not taken all of them was set back.
    ///
    /// Comparing clocks would not suffice: messages may have returned the dots, but not what they
    /// covered by then.
    pub(super) fn meet(&mut self, a: usize, b: usize) -> Result<(), String> {
        for (one, other) in [(a, b), (b, a)] {
            let told = &self.nodes[other].disk.reports[one];
            let node = &self.nodes[one];
            if node.incomplete {
                continue;
            }
            let has_dots = told.dots.is_subset_of(&node.clock.dots);
            let same_disk = if self.without(LeftOut::RollbackSeenByClock) {
                has_dots
            } else {
                told.checkpoints.is_subset_of(&node.disk.checkpoints)
            };
            if self.rules.laws && !(same_disk && has_dots) && self.faults == [0; KEYS] {
                return Err(format!("member {one} has less than it reported, and lost nothing"));
            }
            if !same_disk && !self.without(LeftOut::RollbackUnnoticed) {
                self.become_incomplete(one);
            }
        }
        Ok(())
    }

    /// A complete exchange of both sides at once. Returns whether anything changed.
    pub(super) fn exchange(&mut self, a: usize, b: usize) -> Result<bool, String> {
        if a == b {
            return Ok(false);
        }
        self.meet(a, b)?;
        let sides = [a, b];
        let complete = sides.map(|side| !self.nodes[side].incomplete);
        let clocks = sides.map(|side| self.nodes[side].published_clock());
        let mut changed = false;
        for key in 0..KEYS {
            changed |= self.exchange_key(sides, &clocks, key)?;
        }
        // A side that found a loss during the exchange did not have everything in its clock.
        if complete != sides.map(|side| !self.nodes[side].incomplete) {
            return Ok(true);
        }
        self.join_clocks(sides, &clocks);
        if complete == [true, true] {
            self.closings.iter_mut().for_each(|closing| closing.exchanged(a, b));
        }
        Ok(changed)
    }

    /// All members exchange, two at a time. Returns whether anything changed.
    pub(super) fn exchange_everywhere(&mut self) -> Result<bool, String> {
        let mut changed = false;
        for a in 0..self.members {
            for b in 0..a {
                changed |= self.exchange(a, b)?;
            }
        }
        Ok(changed)
    }

    fn exchange_key(
        &mut self,
        sides: [usize; 2],
        clocks: &[Option<DotClock>; 2],
        key: usize,
    ) -> Result<bool, String> {
        let records = sides.map(|side| self.held(side, key));
        if self.alike(records) {
            return Ok(false);
        }
        let records = records.map(Record::clone);
        let mut changed = false;
        for (from, to) in [(0, sides[1]), (1, sides[0])] {
            for piece in records[from].pieces().filter(|piece| !piece.is_empty()) {
                changed |= self.receive(to, key, &piece, clocks[from].as_ref())?.changed;
            }
        }
        Ok(changed)
    }

    /// Whether the hash trees of two members are equal. They are if the versions are equal,
    /// whatever the contexts.
    fn alike(&self, records: [&Record; 2]) -> bool {
        if !self.without(LeftOut::TreeItemOfLivingDots) {
            return records[0].same_versions(records[1]);
        }
        let living = |record: &Record| -> Vec<Dot> {
            let siblings = record.siblings().iter();
            siblings.filter(|s| !s.is_tombstone()).map(|s| s.dot).collect()
        };
        living(records[0]) == living(records[1])
    }

    fn join_clocks(&mut self, sides: [usize; 2], clocks: &[Option<DotClock>; 2]) {
        let horizons = !self.without(LeftOut::HorizonNotJoined);
        for (from, to) in [(0, sides[1]), (1, sides[0])] {
            let node = &mut self.nodes[to];
            if let (false, Some(told)) = (node.incomplete, &clocks[from]) {
                if horizons {
                    node.clock.join(told);
                } else {
                    node.clock.dots.union_with(&told.dots);
                }
            }
        }
    }

    pub(super) fn open_session(&mut self, a: usize, b: usize) -> Result<(), String> {
        if a == b {
            return Ok(());
        }
        self.meet(a, b)?;
        if self.sessions.len() == SESSIONS_MAX {
            self.sessions.remove(0);
        }
        let clocks = [a, b].map(|side| self.nodes[side].published_clock());
        self.sessions.push(Session { sides: [a, b], clocks, done: [false; KEYS] });
        Ok(())
    }

    pub(super) fn session_key(&mut self, session: usize, key: usize) -> Result<(), String> {
        let Some(at) = session.checked_rem(self.sessions.len()) else { return Ok(()) };
        let Session { sides, clocks, .. } = &self.sessions[at];
        let (sides, clocks) = (*sides, clocks.clone());
        self.exchange_key(sides, &clocks, key)?;
        // This may have broken off the exchange.
        if let Some(session) = self.sessions.get_mut(at).filter(|s| s.sides == sides) {
            session.done[key] = true;
        }
        Ok(())
    }

    pub(super) fn end_session(&mut self, session: usize) -> Result<(), String> {
        let Some(at) = session.checked_rem(self.sessions.len()) else { return Ok(()) };
        let session = self.sessions.swap_remove(at);
        if session.done == [true; KEYS] || self.without(LeftOut::JoinAfterBrokenExchange) {
            self.join_clocks(session.sides, &session.clocks);
        }
        Ok(())
    }

    /// A member sends a record to another, piece by piece. Each piece may arrive at any time.
    pub(super) fn send_state(&mut self, key: usize, from: usize, to: usize) -> Result<(), String> {
        self.meet(from, to)?;
        let state_of = self.nodes[from].published_clock().map(|clock| (from, clock));
        for record in self.record(from, key).pieces() {
            if from != to && !record.is_empty() {
                let state_of = state_of.clone();
                self.messages.push(Message { to, key, record, state_of });
            }
        }
        Ok(())
    }

    pub(super) fn send_some_pieces(
        &mut self,
        key: usize,
        from: usize,
        to: usize,
        pieces: usize,
    ) -> Result<(), String> {
        self.meet(from, to)?;
        let clock = self.nodes[from].published_clock();
        for piece in self.record(from, key).pieces().take(pieces) {
            if from != to && !piece.is_empty() {
                self.receive(to, key, &piece, clock.as_ref())?;
            }
        }
        if self.without(LeftOut::JoinAfterBrokenExchange) && from != to {
            self.join_clocks([from, to], &[clock, None]);
        }
        Ok(())
    }
}
