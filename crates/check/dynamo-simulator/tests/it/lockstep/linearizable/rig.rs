//! A cluster with one partition, and the steps that its histories have in common.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Failure, Mutation, Reply, Request, Update};
use dynamo_protocol::ledger::{LedgerNames, unpublished};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::options::SeedOptions;
use dynamo_simulator::script::{Asked, Script, Traffic};
use dynamo_types::{ObjectName, PartitionCount, RequestId};
use dynamo_versioning::{Dot, Record, StoredRecord};

use super::*;

pub(super) struct Rig {
    pub(super) script: Script,
    requests: u128,
}

pub(super) fn ledger_name() -> ObjectName {
    LedgerNames::new(PartitionCount::new(1).unwrap()).of(PARTITION)
}

impl Rig {
    /// Up to three replicas, the home first. Further nodes have only asked to join.
    pub(super) fn new<const NODES: usize>() -> (Self, [HostIndex; NODES]) {
        Self::with(|_| {})
    }

    pub(super) fn with<const NODES: usize>(
        change: impl FnOnce(&mut SeedOptions),
    ) -> (Self, [HostIndex; NODES]) {
        let nodes = u8::try_from(NODES).unwrap();
        let mut script = Script::lockstep_with(nodes, nodes.min(3), |options| {
            options.founders = nodes.min(3);
            options.partitions = PartitionCount::new(1).unwrap();
            options.check_encoding = true;
            change(options);
        });
        script.wait(3 * SECOND);
        let hosts = script.replicas_first("any").try_into().unwrap();
        (Self { script, requests: 0 }, hosts)
    }

    /// Gives a write its request id, unless it has one.
    pub(super) fn identified(&mut self, request: Request) -> Request {
        let (mut request, extras) = request.into_parts();
        if let Request::Mutate(Mutation { request: id, .. })
        | Request::Update(Update { request: id, .. }) = &mut request
            && *id == NEW_ID
        {
            self.requests += 1;
            *id = RequestId(self.requests);
        }
        request.with(extras)
    }

    /// Sends a request, and does not wait for the answer.
    pub(super) fn ask(&mut self, at: HostIndex, request: Request) -> Asked {
        let request = self.identified(request);
        self.script.ask(at, request)
    }

    #[track_caller]
    pub(super) fn await_answer(&mut self, asked: Asked) -> Reply {
        self.wait_until("the answer", |rig| rig.script.answer(asked).is_some());
        self.script.answer(asked).unwrap().clone()
    }

    #[track_caller]
    pub(super) fn send(&mut self, at: HostIndex, request: Request) -> Reply {
        let asked = self.ask(at, request);
        self.await_answer(asked)
    }

    /// Sends a write that must leave a value, and returns that value's version.
    #[track_caller]
    pub(super) fn write(&mut self, at: HostIndex, request: Request) -> Dot {
        let reply = self.send(at, request);
        let Some(version) = version(&reply) else { panic!("{at} answers a write with {reply:?}") };
        version
    }

    #[track_caller]
    pub(super) fn delete(&mut self, at: HostIndex, key: &str) {
        let reply = self.send(at, delete(key));
        assert!(is_stored(&reply) && version(&reply).is_none(), "{reply:?}");
    }

    /// Judges a get, which must succeed.
    #[track_caller]
    pub(super) fn shows(&mut self, at: HostIndex, key: &str, expected: Option<&str>) -> Verdict {
        promised(&format!("{key} at {at}"), value(&self.send(at, get(key))), expected)
    }

    /// Judges a get that may lack its majority.
    #[track_caller]
    pub(super) fn shows_or_refuses(&mut self, at: HostIndex, key: &str, expected: &str) -> Verdict {
        match self.send(at, get(key)) {
            Reply::Failed(Failure::NotEnoughReplicas { .. }) => Ok(()),
            reply => promised(&format!("{key} at {at}"), value(&reply), Some(expected)),
        }
    }

    #[track_caller]
    pub(super) fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let until = self.script.elapsed() + 3 * MINUTE;
        while !holds(self) {
            assert!(self.script.elapsed() < until, "waited in vain for {what}");
            self.script.wait(SECOND / 100);
        }
    }

    pub(super) fn hold(&mut self, traffic: Traffic, from: HostIndex, to: &[HostIndex]) {
        self.script.faults().held_messages.extend(to.iter().map(|to| (from, *to, traffic)));
    }

    pub(super) fn lose(&mut self, traffic: Traffic, from: HostIndex, to: &[HostIndex]) {
        self.script.faults().lost_messages.extend(to.iter().map(|to| (from, *to, traffic)));
    }

    /// Loses these kinds of messages on all links.
    pub(super) fn block(&mut self, kinds: &[Traffic]) {
        let hosts = self.script.hosts();
        for traffic in kinds {
            hosts.iter().for_each(|from| self.lose(*traffic, *from, &hosts));
        }
    }

    /// Ends the loss of these kinds of messages on all links.
    pub(super) fn allow(&mut self, kinds: &[Traffic]) {
        self.script.faults().lost_messages.retain(|(.., traffic)| !kinds.contains(traffic));
    }

    pub(super) fn allow_between(&mut self, traffic: Traffic, one: HostIndex, other: HostIndex) {
        let flows = [(one, other, traffic), (other, one, traffic)];
        self.script.faults().lost_messages.retain(|flow| !flows.contains(flow));
    }

    /// The home acknowledges "v" for the key "k" with one other vote, and publishes it to no other
    /// replica. Proposals, writes and exchanges stay blocked, so the version cannot spread.
    pub(super) fn decide_unpublished(&mut self, home: HostIndex, voter: HostIndex) {
        self.lead(home);
        self.block(&[Traffic::Proposals, Traffic::Writes, Traffic::Exchanges]);
        self.allow_between(Traffic::Proposals, home, voter);
        self.write(home, create("k", "v"));
        self.block(&[Traffic::Proposals]);
        assert_eq!((self.unfinished(), self.holders("k")), (vec![home, voter], vec![home]));
    }

    /// Makes a home take over with a write to another key, and waits until its ledger is at rest.
    pub(super) fn lead(&mut self, home: HostIndex) {
        self.write(home, put("first", "v"));
        self.await_rest();
    }

    #[track_caller]
    pub(super) fn await_rest(&mut self) {
        self.wait_until("ledgers at rest", |rig| rig.unfinished().is_empty());
    }

    /// The record on a node's disk. It is empty if there is no readable row.
    pub(super) fn record(&self, at: HostIndex, name: &ObjectName) -> Record {
        let row = self.script.disk(at).peek(Column::Objects, &rows::object_key(name));
        row.map_or_else(Record::new, |row| StoredRecord::decode(row).unwrap().record)
    }

    /// The nodes whose record of a key holds a value, in the order of [`Rig::new`].
    pub(super) fn holders(&self, key: &str) -> Vec<HostIndex> {
        self.nodes_where(|at| {
            self.record(at, &name(key)).siblings().iter().any(|one| !one.is_tombstone())
        })
    }

    /// The nodes whose ledger holds a version of some key, in the same order.
    pub(super) fn unfinished(&self) -> Vec<HostIndex> {
        self.nodes_where(|at| !unpublished(&self.record(at, &ledger_name())).unwrap().is_empty())
    }

    /// The nodes that have this text in any record or ledger, or in the key of its row.
    pub(super) fn with_trace_of(&self, text: &str) -> Vec<HostIndex> {
        let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        self.nodes_where(|at| {
            let mut rows = self.script.disk(at).rows(Column::Objects);
            rows.any(|(key, row)| has_text(key) || row.is_some_and(|row| has_text(row)))
        })
    }

    fn nodes_where(&self, holds: impl Fn(HostIndex) -> bool) -> Vec<HostIndex> {
        self.script.replicas_first("any").into_iter().filter(|at| holds(*at)).collect()
    }

    /// Whether a node knows that the partition's transfer to this node is decided.
    pub(super) fn knows_as_replica(&self, at: HostIndex, joiner: HostIndex) -> bool {
        self.script.replica_set(at, PARTITION).contains(&joiner)
    }
}
