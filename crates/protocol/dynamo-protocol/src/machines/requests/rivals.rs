//! Tells from a write's envelope whether other attempts may run, and when it was first sent (protocol rule 15).

use core::time::Duration;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_datatypes::Command;
use dynamo_membership::ClockOffset;
use dynamo_messages::{ATTEMPTS_FROM, Attempt, RESENDING_FROM};
use dynamo_replica::{Cutoff, salt_at};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, ObjectName, RegisterTag, WallTime};
use dynamo_versioning::Hlc;

use super::Requests;
use crate::machines::base::replies::Origin;

/// How far a hybrid clock may lead the cluster's time and still count as that time. Healthy clocks stay
/// within this, so forwarded writes keep their short form.
const LEAD_IGNORED: Duration = Duration::from_millis(10);

/// The other attempts that a node or a native client makes on its own (protocol rule 15).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rivals {
    /// None is known. A later one takes this attempt to be in doubt.
    None,
    /// A later one may cancel this attempt, until another replica has served its get under this
    /// configuration.
    MayCancel(RegisterTag),
    /// An earlier one may have taken effect, or may yet take effect.
    InDoubt,
    /// The only earlier one has not run, and never will.
    Cancelled,
}

/// What a coordinator knows about the sending of a write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sending {
    /// Whether this attempt has travelled for so long that its sender may have tried another coordinator.
    pub(super) is_overdue: bool,
    /// Whether the sender's own time says so. If its envelope disagrees, either the sender was paused, or its
    /// hybrid clock's lead ran out while the attempt travelled.
    pub(super) may_be_overdue: bool,
    /// From when a forwarded attempt is overdue, by the cluster's time.
    pub(super) overdue_from: Option<WallTime>,
    /// [`Cutoff::NEVER`] unless the attempt was forwarded, or has a time limit.
    pub(super) cutoff: Cutoff,
    /// No attempt's version has an earlier timestamp. Zero if that is unknown.
    pub(super) first: Hlc,
    /// For an update that may run twice: the timestamp with which it does not win against a later write.
    pub(super) stamp: Option<Hlc>,
    /// When another node forwarded this attempt, by that node's hybrid clock.
    pub(super) forwarded_at: Option<Hlc>,
    /// The latest timestamp that the client allows this attempt.
    pub(super) time_limit: Option<WallTime>,
}

impl Rivals {
    pub(super) fn of(request: &KeyRequest, sending: Sending) -> Self {
        match request.attempt {
            None | Some(Attempt::Resent { takes_over: None, .. }) => {
                let is_update = matches!(request.action, Action::Update { .. });
                if sending.is_overdue && !is_update { Self::InDoubt } else { Self::None }
            }
            Some(Attempt::Cancellable(register)) => Self::MayCancel(register),
            Some(_) => Self::InDoubt,
        }
    }
}

impl Requests<'_> {
    pub(super) fn sending_of(
        &mut self,
        origin: Origin,
        request: &KeyRequest,
        deadline: Instant,
    ) -> Sending {
        let KeyRequest { attempt, mut forwarded_at, mut time_limit, .. } = *request;
        if planted(PlantedBug::LateAttemptIsFresh) {
            forwarded_at = None;
        }
        if planted(PlantedBug::TimeLimitIgnored) {
            time_limit = None;
        }
        let now = || self.time.cluster_time().likely;
        let usual = self.base.config.timing.hop_timeout;
        let longest = || usual.max(self.wait_for_value(usual, request.value_bytes(), deadline));
        // If the timestamp is not ahead here, it may be the sender's time that is wrong, as after a pause.
        let left_at = forwarded_at.map(|sent| {
            let time = request.forwarded_time.filter(|_| is_ahead(sent, self.base.now.wall));
            time.unwrap_or(sent.wall())
        });
        let overdue_from = left_at.map(|left_at| later_by(left_at, longest()));
        let is_overdue = overdue_from.is_some_and(|from| now() >= from);
        let may_be_overdue =
            request.forwarded_time.is_some_and(|time| now() >= later_by(time, longest()));
        // A sender waits longer for a large value only if it has a distant member. A cutoff must not be later
        // than the end of that wait, so it relies on the longer one only if the sender itself is distant.
        let overdue = left_at.zip(overdue_from).map(|(left_at, overdue_from)| match origin {
            Origin::Peer { node, .. }
                if overdue_from > later_by(left_at, usual) && self.base.is_far(node) =>
            {
                overdue_from
            }
            _ => later_by(left_at, usual),
        });
        let cutoff = self.cutoff_of(attempt, forwarded_at.zip(overdue), time_limit);
        // The second attempt beats the first, because later commands build on the one that has answered.
        let (first, stamp) = match attempt {
            Some(Attempt::TakesOver { sent, .. }) => (sent, Some(just_after(sent))),
            Some(Attempt::Resent { takes_over, .. }) => {
                (takes_over.or(forwarded_at).unwrap_or(Hlc::ZERO), None)
            }
            Some(Attempt::InDoubt { age_ms }) => {
                // A native client's second attempt is timestamped halfway between its two send
                // times.
                let (sent, age) =
                    (forwarded_at.map_or_else(now, Hlc::wall), u64::from(age_ms) * 1000);
                // The age leaves out the time since the client sent this attempt, so it gives no
                // bound for the first one (history 142).
                (Hlc::ZERO, Some(Hlc::at(WallTime(sent.0.saturating_sub(age / 2)))))
            }
            _ => (forwarded_at.filter(|_| !request.is_retry).unwrap_or(Hlc::ZERO), forwarded_at),
        };
        let overwrites = self.membership.format() >= ATTEMPTS_FROM
            && matches!(&request.action, Action::Update { commands, .. } if Command::only_overwrite(commands));
        let (replica, wall) = (&mut self.base.replica, self.base.now.wall);
        let stamp =
            overwrites.then(|| stamp.unwrap_or_else(|| replica.next_timestamp(wall, Hlc::ZERO)));
        Sending {
            is_overdue,
            may_be_overdue,
            overdue_from,
            cutoff,
            first,
            stamp,
            forwarded_at,
            time_limit,
        }
    }

    /// The earlier of the client's time limit and the moment from which the forwarding node may have an
    /// answer to another attempt. `forwarded` has the envelope's timestamp, and when the attempt is overdue.
    fn cutoff_of(
        &self,
        attempt: Option<Attempt>,
        forwarded: Option<(Hlc, WallTime)>,
        time_limit: Option<WallTime>,
    ) -> Cutoff {
        let is_first = matches!(attempt, None | Some(Attempt::Resent { takes_over: None, .. }));
        // New timestamps follow the latest time that the cluster may have, so that time must decide here too.
        let moment_of = |time| self.moment_of(time, self.base.now.wall);
        let cutoff = |timestamp, at| Cutoff { at: moment_of(at), timestamp, ..Cutoff::NEVER };
        let by_node = forwarded.map_or(Cutoff::NEVER, |(sent, overdue)| match is_first {
            true => Cutoff { refused_from: moment_of(overdue), ..cutoff(sent, overdue) },
            // The reply to an attempt in doubt may arrive at any moment, so each further attempt is late as
            // soon as it is sent. While hybrid clocks are ahead, `sent` may be below the timestamps of earlier
            // writes, so only an overdue attempt has to take it.
            false => cutoff(sent, sent.wall().min(overdue)),
        });
        // A client's attempt is never refused, because the client waits beyond its limit for a node that
        // answers, for example while it uploads large values. The reply tells it if its limit was wrong.
        let by_client = time_limit.map_or(Cutoff::NEVER, |limit| cutoff(Hlc::at(limit), limit));
        by_node.earlier(by_client)
    }

    /// Whether an attempt may be late although its cutoff has not come, so that only the replicas can tell.
    pub(super) fn may_be_late_unnoticed(&self, sending: Sending) -> bool {
        if sending.may_be_overdue {
            return true;
        }
        if sending.time_limit.is_some() {
            // The limit comes from a hybrid clock, so it is too late by that clock's lead (history 171).
            let tolerated = later_by(self.base.now.wall, ClockOffset::TOLERATED);
            return self.base.replica.last_timestamp().wall() > tolerated;
        }
        // A client of an older release sends no time limit, so only this node's own pause suggests that its
        // first attempt is late (history 162).
        sending.forwarded_at.is_none() && self.base.now.monotonic < self.base.backlog_until
    }

    /// The value for [`ReplyExtras::late_by_ms`](dynamo_messages::ReplyExtras::late_by_ms). The client may
    /// write again because of it, which would add a sibling in any other kind of bucket.
    pub(super) fn late_by_ms(&self, name: &ObjectName, limit: Option<WallTime>) -> Option<u32> {
        let micros = self.base.now.wall.0.checked_sub(limit?.0)?;
        self.is_last_write_wins(name).then(|| u32::try_from(micros / 1000).unwrap_or(u32::MAX))
    }

    /// When a forwarded attempt becomes overdue, or the present time if it is overdue already.
    pub(super) fn overdue_at(&self, sending: Sending) -> Option<Instant> {
        sending.overdue_from.map(|time| self.moment_of(time, self.time.cluster_time().likely))
    }

    /// When a clock that shows `now` reaches `time`, or the present moment if it has done so.
    fn moment_of(&self, time: WallTime, now: WallTime) -> Instant {
        let micros_left = time.0.saturating_sub(now.0);
        self.base.now.monotonic + Duration::from_micros(micros_left)
    }

    /// Whether the request is a put or delete whose timestamp decides if it wins, in a format that tells
    /// coordinators when it was forwarded.
    pub(super) fn competes_by_time(&self, request: &KeyRequest) -> bool {
        matches!(request.action, Action::Put { .. } | Action::Delete)
            && self.membership.format() >= ATTEMPTS_FROM
            && self.is_last_write_wins(&request.name)
    }

    /// Marks an application's possible retry of a put or delete as a write of its own, if the last write
    /// wins. Otherwise every such write would be in doubt while any node is down (history 155).
    pub(super) fn mark_if_resent(&self, request: &mut KeyRequest) {
        // The native client gives the greatest age to its own retries of such a write.
        if request.is_retry
            && matches!(request.attempt, None | Some(Attempt::InDoubt { age_ms: u32::MAX }))
            && self.membership.format() >= RESENDING_FROM
            && self.competes_by_time(request)
        {
            let salt = salt_at(self.base.now.wall);
            // The time limit of such a retry has already passed, so it must not count as a first attempt.
            let takes_over = request.attempt.and(request.time_limit).map(|_| Hlc::ZERO);
            request.attempt = Some(Attempt::Resent { salt, takes_over });
        }
    }

    /// Whether a strict write meets every get of the bucket, and can still do without one replica.
    pub(super) fn has_overlapping_quorums(&self, request: &KeyRequest) -> bool {
        let KeyRequest { name, position, options, scope, .. } = request;
        let (quorums, n) = (self.quorums(name, options), self.read_size(*position));
        quorums.w(n) < n.get()
            && quorums.r(n) + quorums.w(n) > n.get()
            && self.relaxed_quorum(name, options, *scope).fewest_nodes().is_none()
    }
}

/// Whether a hybrid clock has run so far ahead that its timestamp does not show the present time.
pub(super) fn is_ahead(timestamp: Hlc, now: WallTime) -> bool {
    timestamp.wall() > later_by(now, LEAD_IGNORED)
}

fn later_by(time: WallTime, wait: Duration) -> WallTime {
    WallTime(time.0.saturating_add(u64::try_from(wait.as_micros()).unwrap_or(u64::MAX)))
}

/// The timestamp of the attempt that takes over from one with this timestamp.
pub(super) fn just_after(sent: Hlc) -> Hlc {
    Hlc::at(WallTime(sent.wall().0.saturating_add(2)))
}
