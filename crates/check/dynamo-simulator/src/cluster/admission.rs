//! Admission between the clients and a node, as in the shell, and what must hold for it.
//!
//! The gets and writes of operators and of the audit bypass it, because their checks count on an answer
//! of the state machine. Their listings and administrative requests do not.
//!
//! The bounds on the started and waiting requests of each class, and on known keys, must hold after
//! every verdict and reply. No wait may outlast the iteration in which it is due. A request gets
//! exactly one answer unless its process dies, and a refused write never reaches the state machine. A
//! small write of bulk work is never refused for having waited. Violations are reported as `panic`,
//! `healed_cluster_serves` or `failed_means_not_applied`.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_admission::{Admission, Limits, Pipelined, Refusal, Verdict};
use dynamo_checker::history::HostIndex;
use dynamo_messages::{PeerMessage, ReadOutcome, Reply, Request, encode_peer};
use dynamo_protocol::{ClientId, Event};
use dynamo_types::Instant;
use dynamo_versioning::Content;

use super::Cluster;
use crate::markers::Marker;

/// The native connection on which all pipelined gets of a node arrive.
const CONNECTION: u64 = 0;

/// The admission of one process, and the simulator's own record of what it has decided.
#[derive(Debug)]
pub(super) struct Gate {
    admission: Admission,
    /// A failed load stands for one that found no memory: the state machine sees the same event.
    pub(super) refused_reads: u64,
    unanswered: BTreeMap<ClientId, Stage>,
    /// The waiting requests that only yield: small writes of bulk work.
    yielding: BTreeSet<ClientId>,
    small_put_bytes_max: usize,
    /// The size of the last object that a get has returned, as the estimate for pipelined gets.
    reply_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    Started,
}

impl Gate {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            admission: Admission::new(limits),
            refused_reads: 0,
            unanswered: BTreeMap::new(),
            yielding: BTreeSet::new(),
            small_put_bytes_max: limits.small_put_bytes_max,
            reply_bytes: limits.small_put_bytes_max,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.admission.wake_at()
    }
}

impl Cluster {
    /// Shows an event of the inbox to admission. Returns it unless it is a request that waits or is
    /// refused.
    pub(super) fn pass_gate(&mut self, host: HostIndex, event: Event) -> Option<Event> {
        let Some(gate) = &mut self.hosts[host].gate else { return Some(event) };
        match event {
            Event::Requested { client, request }
                if self.has_plain_admission || self.attempts[&client.0].sender.is_client() =>
            {
                if !self.has_plain_admission {
                    self.tell_disk_delays(host);
                }
                self.admit(host, client, request)
            }
            // A consumer's long poll may still be pending when the audit expects an idle gate.
            Event::Requested { client, request }
                if request.object().is_none()
                    && !matches!(request.plain(), Request::Changes(_)) =>
            {
                self.admit(host, client, request)
            }
            Event::Received { ref envelope, .. } => {
                gate.admission.note_peer_message(&envelope.message, encode_peer(envelope).len());
                let is_refusal = matches!(&envelope.message,
                    PeerMessage::ReadReply(reply) if reply.outcome == ReadOutcome::Overloaded);
                gate.refused_reads += u64::from(is_refusal);
                Some(event)
            }
            event => Some(event),
        }
    }

    fn admit(&mut self, host: HostIndex, client: ClientId, request: Request) -> Option<Event> {
        let state = &mut self.hosts[host];
        let now = state.now(self.now);
        let (gate, node) = state.gate.as_mut().zip(state.machine.as_mut())?;
        gate.unanswered.insert(client, Stage::Waiting);
        // Three of four attempts pose as bulk work, so that some meet at one node. The other gets pose as
        // pipelined.
        let is_bulk = !self.has_plain_admission && !client.0.is_multiple_of(4);
        let is_get = matches!(request.plain(), Request::Get { .. });
        let verdict = if is_get && !is_bulk && !self.has_plain_admission {
            let get = Pipelined::new(CONNECTION, gate.reply_bytes, 0);
            gate.admission.admit_pipelined(node, now, (client, request), get, gate.refused_reads)
        } else if !is_bulk {
            gate.admission.admit(node, now, client, request, gate.refused_reads)
        } else {
            if is_small_write(&request, gate.small_put_bytes_max) {
                gate.yielding.insert(client);
            }
            gate.admission.admit_bulk(node, now, client, request, gate.refused_reads)
        };
        self.follow(host, client, verdict)
    }

    /// Tells a node which disks are slow. Real shells measure that, and tell each other.
    fn tell_disk_delays(&mut self, host: HostIndex) {
        let now = self.hosts[host].now(self.now);
        for other in self.host_indices() {
            let other = &self.hosts[other];
            let (id, slowness) = (other.id, other.disk.slowness);
            let delay =
                if slowness > 1 { self.options.disk.sync_max * slowness } else { Duration::ZERO };
            if let Some(node) = &mut self.hosts[host].machine {
                node.note_disk_delay(now, id, delay);
            }
        }
    }

    /// Refuses the requests that have waited too long, and adds those whose turn it is to `events`.
    pub(super) fn end_waits(&mut self, host: HostIndex, events: &mut Vec<Event>) {
        loop {
            let state = &mut self.hosts[host];
            let now = state.now(self.now);
            let Some((gate, node)) = state.gate.as_mut().zip(state.machine.as_mut()) else {
                return;
            };
            let Some((client, verdict)) = gate.admission.poll(node, now) else {
                // The shell would spin, or a request would wait for longer than it may.
                assert!(gate.wake_at().is_none_or(|at| at > now.monotonic), "admission is overdue");
                return;
            };
            events.extend(self.follow(host, client, verdict));
        }
    }

    fn follow(&mut self, host: HostIndex, client: ClientId, verdict: Verdict) -> Option<Event> {
        let (attempt, now) = (client.0, self.now);
        let gate = self.hosts[host].gate.as_mut()?;
        gate.admission.check_invariants();
        // Only a waiting request gets a verdict. So a refused write never reaches the state machine,
        // neither before its refusal nor after it.
        let stage = match verdict {
            Verdict::Start(_) => gate.unanswered.insert(client, Stage::Started),
            Verdict::Wait => gate.unanswered.get(&client).copied(),
            Verdict::Refuse(_) => gate.unanswered.remove(&client),
        };
        let has_yielded = verdict != Verdict::Wait && gate.yielding.remove(&client);
        if has_yielded && verdict == Verdict::Refuse(Refusal::Busy) {
            self.report_anomaly(format!("{host} refuses attempt {attempt} because it has yielded"));
        }
        if stage != Some(Stage::Waiting) {
            self.report_anomaly(format!(
                "{host} decides twice about attempt {attempt}: {verdict:?}"
            ));
        }
        match verdict {
            Verdict::Start(request) => return Some(Event::Requested { client, request }),
            Verdict::Wait => {
                self.markers.hit(Marker::WaitedForAdmission);
                self.trace.line(now, || format!("{host} lets attempt {attempt} wait"));
            }
            Verdict::Refuse(refusal) => {
                self.markers.hit_if(Marker::RefusedForSlowDisks, refusal == Refusal::SlowDisks);
                self.markers.hit_if(Marker::RefusedAsBusy, refusal != Refusal::SlowDisks);
                self.trace.note(now, 8, [u64::from(host.0), attempt]);
                self.trace.line(now, || format!("{host} refuses attempt {attempt}: {refusal:?}"));
                self.reply(host, client, refusal.reply());
            }
        }
        None
    }

    /// Passes a reply of the state machine through admission to its client.
    pub(super) fn finish(&mut self, host: HostIndex, client: ClientId, reply: Reply) {
        let state = &mut self.hosts[host];
        let now = state.now(self.now).monotonic;
        let Some(gate) = &mut state.gate else { return self.reply(host, client, reply) };
        if let Reply::Object(object) = reply.plain() {
            gate.reply_bytes = object.siblings.iter().map(|sibling| sibling.value.len()).sum();
            gate.admission.note_reply_size(CONNECTION, gate.reply_bytes);
        }
        let reply = gate.admission.finish(now, client, reply, gate.refused_reads);
        gate.admission.check_invariants();
        if let Some(reply) = reply {
            gate.unanswered.remove(&client);
            return self.reply(host, client, reply);
        }
        gate.unanswered.insert(client, Stage::Waiting);
        self.markers.hit(Marker::GetRepeated);
        self.trace.line(self.now, || format!("{host} lets attempt {} wait again", client.0));
    }

    /// Long after the clients have stopped, every request has its answer and has given up its room.
    pub(super) fn audit_gates(&mut self) {
        for host in self.host_indices() {
            if let Some(gate) = &self.hosts[host].gate
                && !(gate.unanswered.is_empty() && gate.admission.is_idle())
            {
                self.report_anomaly(format!("the admission of {host} is not idle: {gate:?}"));
            }
        }
    }
}

fn is_small_write(request: &Request, bytes_max: usize) -> bool {
    let Request::Mutate(mutation) = request.plain() else { return false };
    match &mutation.content {
        Content::Value { bytes, .. } => bytes.len() <= bytes_max,
        Content::Tombstone => true,
    }
}
