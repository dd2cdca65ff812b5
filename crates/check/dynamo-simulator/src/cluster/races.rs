//! Clients at all nodes of a healed cluster compete for one counter, and for one new key.

use dynamo_checker::typed::Race;
use dynamo_datatypes::{Command, Presence};
use dynamo_messages::{Reply, Request, Update};
use dynamo_types::{Bucket, RequestId};

use super::Cluster;
use crate::options::Programs;
use crate::requests::object;

impl Cluster {
    /// Runs both races, if the cluster's format has typed values.
    pub(super) fn race_at_rest(&mut self) {
        if !matches!(self.options.programs, Programs::New) {
            return;
        }
        self.race("counter", Command::Increment { by: 1 });
        let only_if = Some(Presence::Absent);
        let claim =
            Command::Set { value: "mine".into(), expiry: None, only_if, returns_old: false };
        self.race("lock", claim);
    }

    fn race(&mut self, key: &'static str, command: Command) {
        // No operator changes this bucket, so it has no local quorums.
        let bucket = Bucket::plain_or_typed("@races").expect("a good name");
        let name = object(bucket, key);
        let update = |request| Update::new(name.clone(), vec![command.clone()], RequestId(request));
        let updates = (1..).map(|request| Request::Update(update(request)));
        let questions = self.serving_hosts().into_iter().zip(updates).collect();
        let began = self.now;
        let outcome = |reply: Option<Reply>| {
            let Reply::Updated(mut updated) = reply? else { return None };
            updated.outcomes.pop()
        };
        let outcomes = self.ask(questions).into_iter().map(outcome).collect();
        let (took, hop_timeout) =
            (self.now.saturating_since(began), self.options.timing.hop_timeout);
        self.evidence.races.push(Race { command, outcomes, took, hop_timeout });
    }
}
