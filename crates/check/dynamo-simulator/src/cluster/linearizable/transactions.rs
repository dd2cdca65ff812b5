//! Clients that send commits and snapshots to one group. They resend a commit only if that is safe, and sometimes
//! do so although it has succeeded.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_checker::transactions::{History, Teller};
use dynamo_messages::{Failure::OutcomeUnknown, Reply, Request};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, Instant};

use super::requests::request_id;
use crate::cluster::attempts::Sender;
use crate::cluster::{Answer, Cluster};
use crate::markers::Marker;
use crate::run::Failure;

const SERIALIZABLE: &str = "transactions_are_serializable";

/// An attempt: when it began, its request, and its answer with the time.
pub(super) type Sent = (Instant, Request, Option<(Instant, Answer)>);

impl Cluster {
    /// In some seeds, a transfer among all accounts fills a Paxos entry by its keys or by its bytes.
    pub(super) fn new_teller(&self, client: usize) -> Teller {
        let (accounts, value_bytes) = match self.options.seed % 19 {
            0 => (32, 30 << 10),
            1..4 => (32, 0),
            other => (2 + other as usize % 5, 0),
        };
        let bucket = Bucket::parse(":+bank").expect("a good name");
        let random = Stream::new(self.options.seed, &format!("teller {client}"));
        Teller::new(&bucket, "acme", accounts, value_bytes, random)
    }

    /// Returns the number of the attempt, or `None` if the client is no teller.
    pub(super) fn begin_transaction(&mut self, client: usize, host: HostIndex) -> Option<u64> {
        let (id, state) = (request_id(self.attempts.len() as u64 + 1), &mut self.linearizable);
        let super::Client { teller, random, attempt, .. } = &mut state.clients[client];
        let (teller, mut runs_again) = (teller.as_mut()?, false);
        let resent = state.transactions.get(attempt).and_then(|(_, request, answer)| {
            let Request::Commit(mut commit) = request.clone() else { return None };
            let is_unknown = answer.as_ref().is_none_or(|(_, answer)| is_unknown(answer));
            if planted(PlantedBug::UnknownCommitRunsAgain) {
                runs_again = is_unknown;
            }
            commit.retry = true;
            let wants =
                commit.is_safe_to_resend() && random.chance(if is_unknown { 700 } else { 70 });
            (wants || runs_again).then_some(Request::Commit(commit))
        });
        let mut request = resent.unwrap_or_else(|| teller.draw(id));
        let attempt = self.open_attempt(Sender::Teller(client), host);
        self.linearizable.transactions.insert(attempt, (self.now, request.clone(), None));
        if let (Request::Commit(commit), true) = (&mut request, runs_again) {
            commit.request = id;
        }
        self.trace
            .line(self.now, || format!("a teller asks {host}, attempt {attempt}: {request:?}"));
        self.send_attempt(Duration::ZERO, attempt, request);
        Some(attempt)
    }

    pub(in crate::cluster) fn teller_answered(
        &mut self,
        client: usize,
        attempt: u64,
        mut answer: Answer,
    ) {
        let state = &mut self.linearizable;
        let (_, request, end) = state.transactions.get_mut(&attempt).expect("it was sent");
        if planted(PlantedBug::SnapshotOfSeparateGets) {
            // The client reads its first key in one request, and the others in the next.
            if let Answer::Reply(Reply::Snapshot(objects)) = &mut answer {
                let Some((_, Answer::Reply(Reply::Snapshot(first)))) = end.take() else {
                    let request = request.clone();
                    *end = Some((self.now, answer));
                    return self.send_attempt(Duration::ZERO, attempt, request);
                };
                objects[0] = first[0].clone();
            }
        }
        *end = Some((self.now, answer.clone()));
        let is_commit = matches!(request, Request::Commit(_));
        let is_retry = matches!(request, Request::Commit(commit) if commit.retry);
        let teller = state.clients[client].teller.as_mut().expect("only tellers ask");
        let is_answered = match &answer {
            Answer::Reply(Reply::Failed(_)) | Answer::Refused | Answer::Broken => false,
            Answer::Reply(reply) => {
                state.wrong_total = state.wrong_total.take().or(teller.learn(request, reply).err());
                let is_committed = matches!(reply, Reply::Committed(_));
                self.markers.hit_if(Marker::Committed, is_committed);
                self.markers.hit_if(Marker::CommitResent, is_committed && is_retry);
                self.markers
                    .hit_if(Marker::CommitRejected, matches!(reply, Reply::CommitRejected { .. }));
                self.markers.hit_if(Marker::Snapshot, matches!(reply, Reply::Snapshot(_)));
                true
            }
        };
        self.markers.hit_if(Marker::CommitUnknown, is_commit && is_unknown(&answer));
        *if is_answered { &mut self.operations.ok } else { &mut self.operations.failed } += 1;
        self.wake_after_answer(client, attempt, is_answered);
    }

    /// Demands a snapshot of each healed node. It also shows what has become of the last commits.
    pub(super) fn take_last_snapshots(&mut self) {
        let Request::Snapshot(mut snapshot) = self.new_teller(0).snapshot() else { return };
        snapshot.options.timeout_ms = Some(super::audit::TIMEOUT_MS);
        for host in self.serving_hosts() {
            let (invoked, request) = (self.now, Request::Snapshot(snapshot.clone()));
            let attempt = self.send_request(host, request.clone());
            match self.await_replies(vec![attempt]).pop().flatten() {
                Some(reply @ Reply::Snapshot(_)) => {
                    let sent = (invoked, request, Some((self.now, Answer::Reply(reply))));
                    self.linearizable.transactions.insert(attempt, sent);
                }
                other => self.report_anomaly(format!("{host} answers a snapshot with {other:?}")),
            }
        }
    }

    /// Judges the history of the group up to a forced plan.
    pub(super) fn judge_transactions(&mut self) -> Result<(), Failure> {
        let forced_at = self.forced_at(self.partition_of(&self.new_teller(0).names()[0]));
        let mut history = History::default();
        let recorded = self.linearizable.transactions.values().try_for_each(
            |(invoked, request, end)| match end
                .as_ref()
                .filter(|(at, _)| forced_at.is_none_or(|forced| *at < forced))
            {
                Some((_, Answer::Refused)) => Ok(()),
                Some((at, Answer::Reply(reply))) => {
                    history.record(*invoked, request, Some((*at, reply)))
                }
                Some((_, Answer::Broken)) | None => history.record(*invoked, request, None),
            },
        );
        let answers = recorded.and_then(|()| history.check());
        let answers = answers.map_err(|finding| Failure::new(SERIALIZABLE, finding.to_string()))?;
        self.checked.add(SERIALIZABLE, answers);
        self.markers.hit_if(Marker::GroupJudged, forced_at.is_none());
        let wrong_total = self.linearizable.wrong_total.take().filter(|_| forced_at.is_none());
        wrong_total.map_or(Ok(()), |why| Err(Failure::new(SERIALIZABLE, why)))
    }
}

fn is_unknown(answer: &Answer) -> bool {
    matches!(answer, Answer::Broken | Answer::Reply(Reply::Failed(OutcomeUnknown { .. })))
}
