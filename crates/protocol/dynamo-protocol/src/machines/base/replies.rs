//! Where the reply to a request goes, and the parts of replies that all kinds of bucket share.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_coordination::put::Copy;
use dynamo_datatypes::{Budget, Command, CommandError, DecodeError, Kind, Outcome, Recap, State};
use dynamo_membership::Members;
use dynamo_messages::{
    Committed, Failure, Invalid, OperationId, PeerMessage, Receipt, Reply, SiblingReply, Updated,
};
use dynamo_replica::SHORT_STEPS_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{NodeId, ObjectName, WallTime};
use dynamo_versioning::{ClientContext, Content, Dot, Record, Sibling};

use super::{Base, invalid};
use crate::effect::Effect;
use crate::event::ClientId;

/// The refusal of an overloaded node. A queue usually drains within this time.
pub(crate) const OVERLOADED: Failure = Failure::Overloaded { retry_after_ms: 200 };

/// The reads of a retry run on the state machine's thread, so they are lost beyond a few milliseconds. A
/// string needs no decoding, and may have any size.
const RECALLED_BYTES_MAX: usize = 128 << 10;

/// Where a request came from, and so where its answer goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this node.
    Client(ClientId),
    /// A node that has forwarded the request.
    Peer { node: NodeId, operation: OperationId },
    /// A forwarding operation of this node, which chose the node itself as coordinator or as home.
    Forward(OperationId),
    /// An operation of this node that deletes a page of keys.
    Deletion(OperationId),
    /// This node, which repairs something and needs no answer.
    Repair,
}

/// The reply to a write that reaches its quorum, still without its receipt.
#[derive(Debug)]
pub(crate) enum Success {
    /// Holds the sealed context for the client's next put.
    Stored(String),
    Renewed {
        version: Dot,
        expires_at: Option<WallTime>,
    },
    Updated(Updated),
    /// Holds the versions of the commit's puts.
    Committed(Vec<Dot>),
}

impl Success {
    pub(crate) fn into_reply(self, receipt: Receipt) -> Reply {
        match self {
            Self::Stored(context) => Reply::Stored { context, receipt },
            Self::Renewed { version, expires_at } => {
                Reply::Renewed { version, expires_at, receipt }
            }
            Self::Updated(mut updated) => {
                updated.receipt = Some(receipt);
                Reply::Updated(updated)
            }
            Self::Committed(versions) => Reply::Committed(Committed::new(versions, Some(receipt))),
        }
    }
}

impl Base {
    /// Ends a client's request.
    pub(crate) fn reply(&mut self, client: ClientId, reply: Reply) {
        self.requests.end(client);
        if let Reply::Failed(Failure::Invalid { reason, .. }) = &reply {
            self.counters.requests_refused_invalid += 1;
            self.counters.contexts_refused += u64::from(*reason == Invalid::Context);
        }
        self.emit(Effect::Reply { client, reply });
    }

    /// Ends a request that came from outside the machine that has served it.
    pub(crate) fn answer(&mut self, origin: Origin, reply: Reply) {
        match origin {
            Origin::Client(client) => self.reply(client, reply),
            Origin::Peer { node, operation } => {
                self.requests.end_forwarded();
                let lane = self.lane_for(reply.value_bytes());
                self.send(node, lane, PeerMessage::ForwardReply { operation, reply });
            }
            Origin::Deletion(deletion) => self.answered_deletes.push_back((deletion, reply)),
            Origin::Repair => {
                self.counters.own_updates_failed += u64::from(matches!(reply, Reply::Failed(_)));
            }
            Origin::Forward(_) => unreachable!("a machine answers its own forwarding operations"),
        }
    }

    /// The next reply for an operation that deletes a page of keys.
    pub(crate) fn poll_answered_delete(&mut self) -> Option<(OperationId, Reply)> {
        self.answered_deletes.pop_front()
    }

    /// Seals a context, so that a client can hand it back.
    pub(crate) fn seal(&self, context: &ClientContext, name: &ObjectName) -> String {
        context
            .seal(&self.context_key, self.config.cluster, name)
            .expect("contexts of views and puts keep to the limit")
    }

    /// Counts a write that this attempt has not applied, and returns its failure. If an earlier attempt
    /// may have made the version, the write has not failed for certain (protocol rule 7, history 41).
    pub(crate) fn write_refused(
        &mut self,
        origin: Origin,
        mut may_exist: bool,
        needed: u8,
        failure: Failure,
    ) -> Failure {
        if planted(PlantedBug::RetryFailsForCertain) {
            may_exist = false;
        }
        let failure = if may_exist { refusal_of_retry(failure, needed, origin) } else { failure };
        if matches!(failure, Failure::OutcomeUnknown { .. }) {
            self.counters.puts_unknown += 1;
        } else {
            self.counters.puts_failed += 1;
        }
        failure
    }
}

/// What to answer if this attempt is refused, and an earlier one may have made the version.
fn refusal_of_retry(failure: Failure, needed: u8, origin: Origin) -> Failure {
    match &failure {
        // The number of siblings changes, so an earlier attempt may have found room.
        Failure::Invalid { reason: Invalid::TooManySiblings, .. } => {
            Failure::OutcomeUnknown { reached: 0, needed }
        }
        // All attempts have the same content, and were refused for the same reason.
        Failure::Invalid { .. } => failure,
        Failure::NotEnoughReplicas { .. }
        | Failure::OutcomeUnknown { .. }
        | Failure::Overloaded { .. }
        | Failure::StorageFull
        | Failure::StorageFailed => match origin {
            Origin::Client(_) | Origin::Deletion(_) | Origin::Repair => {
                Failure::OutcomeUnknown { reached: 0, needed }
            }
            // The node that forwarded the put tries the next coordinator, which may reach the
            // replica that knows. If none does, that node answers that the outcome is unknown.
            Origin::Peer { .. } | Origin::Forward(_) => {
                Failure::NotEnoughReplicas { reached: 0, needed }
            }
        },
    }
}

/// Refuses a request, before any work, if fewer nodes can be reached than its quorum needs.
pub(crate) fn enough(reachable: usize, needed: u8) -> Result<(), Failure> {
    if reachable >= usize::from(needed) {
        return Ok(());
    }
    let reached = u8::try_from(reachable).unwrap_or(u8::MAX);
    Err(Failure::NotEnoughReplicas { reached, needed })
}

pub(crate) fn request_id_reused() -> Failure {
    let detail = "this request id was used for a different write of the same key".into();
    invalid(Invalid::RequestIdReused, detail)
}

/// A version of the record as a client sees it; `None` for a tombstone.
pub(crate) fn sibling_reply(record: &Record, sibling: &Sibling) -> Option<SiblingReply> {
    let Content::Value { bytes, content_type } = &sibling.content else { return None };
    Some(SiblingReply {
        value: bytes.clone(),
        content_type: content_type.clone(),
        dot: sibling.dot,
        written_at: sibling.hlc.wall(),
        expires_at: record.expiry_of(sibling),
    })
}

/// The reply to commands that an earlier attempt has run. `version` is the one that it has made, if a
/// replica still holds that.
pub(crate) fn recalled(
    recap: Recap,
    commands: &[Command],
    atomic: bool,
    version: Option<&Sibling>,
    now: WallTime,
) -> Updated {
    const LOST: Outcome = Outcome::Failed(CommandError::ResultLost);
    let mut outcomes = recap.outcomes(commands, atomic);
    // The reads after the last write have seen exactly that version.
    let first = commands.iter().rposition(|it| !it.is_plain_read()).map_or(0, |last| last + 1);
    if outcomes[first..].contains(&LOST)
        && recap.all_succeeded(commands, atomic)
        && let Some(Sibling { content: Content::Value { bytes, content_type }, .. }) = version
        && (bytes.len() <= RECALLED_BYTES_MAX
            || Kind::of_content_type(content_type) == Some(Kind::String))
        && let Ok(state) = State::decode(bytes)
    {
        // The time of the first attempt is unknown, so a result must not depend on it.
        let [early, late] = [WallTime(1), now].map(|at| {
            state.read_within(at, None, &commands[first..], None, &Budget::trial(SHORT_STEPS_MAX))
        });
        for (kept, (early, late)) in outcomes[first..].iter_mut().zip(early.into_iter().zip(late)) {
            if *kept == LOST && early == late && !matches!(late, Outcome::Failed(_)) {
                *kept = late;
            }
        }
    }
    let mut reply = Updated::new(outcomes, None);
    reply.is_repeat = true;
    reply
}

pub(crate) fn unreadable(error: DecodeError) -> Failure {
    let detail = format!(
        "cannot read this key's value: {error}; upgrade this node if a newer release wrote it"
    );
    invalid(Invalid::Unsupported, detail)
}

/// What these copies of a write amount to.
pub(crate) fn receipt(members: &Members, copies: &[Copy]) -> Receipt {
    let count = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
    let zone_of = |copy: &Copy| {
        let member = members.get(copy.placement.holder);
        member.map(|member| member.details.zone.as_str())
    };
    let is_first_in_zone = |(place, copy): &(usize, &Copy)| {
        copies[..*place].iter().all(|earlier| zone_of(earlier) != zone_of(copy))
    };
    Receipt {
        copies: count(copies.len()),
        synced: count(copies.iter().filter(|copy| copy.synced).count()),
        nodes: count(copies.len()),
        zones: count(copies.iter().enumerate().filter(is_first_in_zone).count()),
        hints: count(copies.iter().filter(|copy| copy.placement.is_hint()).count()),
    }
}
