//! One proposal, and what the replicas' reports say about it.

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_versioning::{Dot, DotSet, Record};

use crate::encoding::{Cursor, Malformed};
use crate::entry::{Ballot, Entry, Rank};
use crate::report::Report;

/// A proposal that waits for a [`Quorum`](crate::Quorum). It may be sent any number of times, also
/// under a later partition configuration with a new quorum.
#[derive(Debug, Clone)]
pub struct Round {
    pub(crate) rank: Rank,
    proposal: Record,
    /// The first dot that the home has not given to a version of the ledger.
    unused: Dot,
    /// The highest ballot of a rival.
    pub(crate) rival: Ballot,
    /// The versions of the ledger that the voters know. None has a higher ballot.
    pub(crate) seen: DotSet,
    /// The highest entry among the answers to a promise.
    pub(crate) found: Option<(Rank, Entry)>,
}

/// What a replica's report means for a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The replica has the proposal, and has promised no higher ballot.
    Agrees,
    /// The replica's ledger lacks the proposal, so its answer does not count.
    Abstains,
    /// The replica has promised a higher ballot, and the home must resign.
    Outbid,
    /// The replica has a proposal of this process that the process does not remember. Its machine was
    /// reverted to a snapshot, and the process must end before it uses a rank twice.
    Reverted,
}

impl Round {
    pub(crate) fn new(rank: Rank, proposal: Record, unused: Dot) -> Self {
        Self { rank, proposal, unused, rival: Rank::NONE.ballot, seen: DotSet::new(), found: None }
    }

    /// What each replica shall merge into its ledger. It is empty if the round only confirms that
    /// the home still leads.
    #[must_use]
    pub fn proposal(&self) -> &Record {
        &self.proposal
    }

    /// Takes in the bytes of a [`Report`]. `is_own` says that it comes from the home's own replica.
    ///
    /// # Errors
    /// If the bytes are no report. The round is then unchanged.
    pub fn judge(&mut self, report: &Bytes, is_own: bool) -> Result<Verdict, Malformed> {
        let Report { highest, context, has_twin, mut entry } = Report::decode(report)?;
        let own = context.last_interval(self.unused.actor);
        if has_twin || own.is_some_and(|(_, last)| last >= self.unused.counter) {
            return Ok(Verdict::Reverted);
        }
        if highest.ballot > self.rank.ballot {
            if planted(PlantedBug::IgnoresHigherBallot) {
                return Ok(Verdict::Agrees);
            }
            self.rival = self.rival.max(highest.ballot);
            return Ok(Verdict::Outbid);
        }
        if highest < self.rank && !self.proposal.is_empty() {
            return Ok(Verdict::Abstains);
        }
        if planted(PlantedBug::AdoptsOwnEntry) {
            entry.truncate(entry.len() * usize::from(is_own));
        }
        if !entry.is_empty() {
            let rank = Rank::read(&mut Cursor::new(&entry))?;
            // Entries of one rank differ only if this node's last process was reverted. Its own disk
            // then holds the entry that no majority has taken.
            if self.found.as_ref().is_none_or(|(best, _)| rank > *best || rank == *best && !is_own)
            {
                self.found = Some((rank, Entry::decode(&entry)?));
            }
        }
        self.seen.union_with(&context);
        Ok(Verdict::Agrees)
    }
}
