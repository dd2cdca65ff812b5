//! A script in lockstep decides the order of single messages, loads and stores. Each of its steps
//! returns when everything that follows from the step has happened.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Envelope, PeerMessage, Reply, Request};
use dynamo_protocol::{Event, Node};
use dynamo_types::Now;
use dynamo_versioning::Hlc;

use super::{Faults, Script, Seen, Traffic};

/// A request whose answer may come later.
#[derive(Debug, Clone, Copy)]
pub struct Asked(u64);

impl Script {
    /// The faults of single effects. A change applies to all later effects.
    ///
    /// # Panics
    /// If the script is not in lockstep.
    pub fn faults(&mut self) -> &mut Faults {
        assert!(self.cluster.options.lockstep, "these faults need `Script::lockstep`");
        &mut self.cluster.lockstep.faults
    }

    /// What the nodes have asked of their shells.
    ///
    /// # Panics
    /// If the script is not in lockstep.
    pub fn seen(&mut self) -> &mut Seen {
        assert!(self.cluster.options.lockstep, "only `Script::lockstep` records effects");
        &mut self.cluster.lockstep.seen
    }

    /// Lets all held stores end.
    pub fn release_disks(&mut self) {
        self.faults().held_disks.clear();
        self.cluster.release_held();
    }

    /// Lets the late syncs end that are held now. The fault stays on for later ones.
    pub fn end_late_syncs(&mut self) {
        self.cluster.end_held_late_syncs();
    }

    /// Delivers the results of scans that are held now. The fault stays on for later ones.
    pub fn deliver_pages(&mut self) {
        self.cluster.deliver_held_pages();
    }

    /// Lets all held reads end.
    pub fn release_loads(&mut self) {
        self.faults().held_loads.clear();
        self.cluster.release_held();
    }

    /// Delivers the held clock reports of a link.
    pub fn release_reports(&mut self, from: HostIndex, to: HostIndex) {
        self.faults().held_reports.remove(&(from, to));
        self.cluster.release_held();
    }

    /// Delivers the messages of a kind that a link holds now. The fault stays on for later ones.
    pub fn deliver_messages(&mut self, from: HostIndex, to: HostIndex, traffic: Traffic) {
        self.cluster.deliver_held_messages((from, to, traffic));
    }

    /// Delivers all held messages, and holds no later ones.
    pub fn release_messages(&mut self) {
        self.faults().held_messages.clear();
        self.faults().held_lanes.clear();
        self.cluster.release_held();
    }

    /// Sends a request to a node, and does not wait for the answer.
    pub fn ask(&mut self, at: HostIndex, request: Request) -> Asked {
        let [asked] = self.ask_together(at, [request]);
        asked
    }

    /// Sends a put of a value, or of a tombstone if there is none, and does not wait for the answer.
    pub fn ask_put(
        &mut self,
        at: HostIndex,
        key: &str,
        value: Option<&str>,
        contexts: &[&str],
    ) -> Asked {
        let mutation = self.mutation(key, value, contexts);
        self.ask(at, Request::Mutate(mutation))
    }

    /// Sends requests that the node handles in one turn.
    pub fn ask_together<const N: usize>(
        &mut self,
        at: HostIndex,
        requests: [Request; N],
    ) -> [Asked; N] {
        let asked = requests.map(|request| Asked(self.cluster.send_request(at, request)));
        self.cluster.run_until_idle();
        asked
    }

    /// The answer to a request, if it has arrived.
    #[must_use]
    pub fn answer(&self, asked: Asked) -> Option<&Reply> {
        self.cluster.reply_to(asked.0)
    }

    /// Hands a node a message that the script has made, as if another node had sent it.
    pub fn receive(&mut self, at: HostIndex, from: HostIndex, message: PeerMessage) {
        let (from, envelope) = (self.id(from), Envelope { hlc: Hlc::ZERO, message });
        self.call(at, |node, now| node.handle(now, Event::Received { from, envelope }));
    }

    /// Calls a method of a node's state machine, as its shell would.
    pub fn call<T>(&mut self, at: HostIndex, method: impl FnOnce(&mut Node, Now) -> T) -> T {
        let result = self.cluster.call(at, method);
        self.cluster.run_until_idle();
        result
    }
}
