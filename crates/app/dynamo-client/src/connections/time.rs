//! Reads the time of each node, from which writes get their time limits (protocol rule 15).

use std::time::Duration;

use dynamo_messages::{ClientFrame, ClockReading, Request, TIME_LIMITS_FROM, encode_client};
use dynamo_transport::Lane;
use dynamo_types::WallTime;
use tokio::time::Instant;
use tracing::debug;

use super::{Connections, NodeLink};
use crate::clock::{self, Origin};

/// A client that writes reads a node's time again after this long. If a clock is set, writes have wrong
/// limits for no longer than this.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// What a client knows of one node's clock.
#[derive(Debug)]
pub(super) struct NodeClock {
    origin: Origin,
    reading: Option<ClockReading>,
    asked_at: Option<Instant>,
    /// The id of the unanswered question. A link has at most one.
    question: Option<u64>,
}

impl NodeClock {
    pub(super) fn new(origin: Origin) -> Self {
        Self { origin, reading: None, asked_at: None, question: None }
    }

    /// Takes in the reply to a question. `None` stands for a refusal. Returns false if the reply belongs to
    /// another request.
    pub(super) fn take_reply(&mut self, id: u64, time: Option<WallTime>, now: Instant) -> bool {
        if self.question.take_if(|question| *question == id).is_none() {
            return false;
        }
        if let Some((asked_at, time)) = self.asked_at.zip(time) {
            let new = ClockReading::new(self.origin.until(asked_at), time, self.origin.until(now));
            self.reading = Some(self.reading.map_or(new, |old| old.updated(new)));
        }
        true
    }
}

impl NodeLink {
    /// Asks for the node's time unless that was done recently. Nobody waits for the reply.
    pub(crate) fn refresh_clock(&self) {
        let (now, mut state) = (clock::now(), self.state());
        let is_recent = state.clock.asked_at.is_some_and(|at| now < at + READ_INTERVAL);
        if self.format < TIME_LIMITS_FROM || is_recent || state.clock.question.is_some() {
            return;
        }
        let id = state.next_id;
        state.next_id += 1;
        let frame = encode_client(&ClientFrame::Request { id, request: Request::Time });
        match self.sender.send(Lane::Foreground(0), frame) {
            Ok(()) => (state.clock.asked_at, state.clock.question) = (Some(now), Some(id)),
            Err(error) => debug!(node = %self.node, %error, "cannot ask for the time"),
        }
    }
}

impl Connections {
    /// Keeps the readings fresh while the client does not write. The error of a reading grows with its age,
    /// and a failover has to wait that much longer.
    pub(crate) fn refresh_clocks(&self) {
        let links: Vec<_> = self.nodes().values().cloned().collect();
        links.iter().for_each(|link| link.refresh_clock());
    }

    /// Replaces all readings with a `time` that has just arrived, because they predate a pause. The replies
    /// to open questions are discarded for the same reason.
    pub(crate) fn replace_clocks(&self, asked_at: Instant, time: WallTime) {
        let [asked, received] = [asked_at, clock::now()].map(|at| self.origin.until(at));
        let reading = ClockReading::new(asked, time, received);
        let links: Vec<_> = self.nodes().values().cloned().collect();
        // No later answer would correct the reading of a node from before time limits.
        for link in links.iter().filter(|link| link.format >= TIME_LIMITS_FROM) {
            let clock = &mut link.state().clock;
            (clock.reading, clock.asked_at) = (Some(reading), None);
        }
    }

    /// The clock of this link's node, or that of another node if this one has not told its time yet.
    /// `None` if the node runs a release without time limits.
    pub(crate) fn clock_of(&self, link: &NodeLink) -> Option<ClockReading> {
        if link.format < TIME_LIMITS_FROM {
            return None;
        }
        let own = link.state().clock.reading;
        own.or_else(|| self.nodes().values().find_map(|other| other.state().clock.reading))
    }
}
