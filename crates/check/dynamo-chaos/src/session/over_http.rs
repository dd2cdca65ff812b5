//! A session's requests over HTTP. Sessions of the client library pass theirs on from here.

use dynamo_checker::history::{HostIndex, KeyIndex, WriteId};

use super::{ATTEMPTS_MAX, Sent, Session, Way, over_native};
use crate::calls::Failure;
use crate::http::{Answer, Change, Query};
use crate::observations::{NATIVE, Shown};
use crate::workload::sees_unseen_deletes;

/// Problems that any valid request may get during the faults.
const REFUSALS: [&str; 6] = [
    "not-enough-replicas",
    "not-ready",
    "overloaded",
    "storage-failed",
    "stopping",
    "storage-full",
];

impl Session {
    /// The node that the history records for this session's requests.
    pub(super) fn host(&self) -> HostIndex {
        match &self.way {
            Way::Http(..) => self.favourite,
            Way::Native(_) => NATIVE,
        }
    }

    pub(super) async fn get(&mut self, key: KeyIndex, query: Query) -> Option<Shown> {
        let name = self.workload.name(key);
        let answer = match &self.way {
            Way::Http(http, nodes) => http.get(nodes.get(self.favourite)?, name, query).await,
            Way::Native(client) => self.get_native(client, name, query).await,
        };
        if let Ok(Answer::Object(values, context)) = answer {
            return Some((values, context));
        }
        self.note_if_odd(&format!("a get of {name}"), answer);
        if let Way::Http(..) = self.way {
            // Ask another node next time.
            self.favourite = self.draw_host();
        }
        None
    }

    pub(super) async fn list(&mut self, key: KeyIndex) {
        let bucket = &self.workload.bucket_of(key).bucket;
        let answer = match &self.way {
            Way::Http(http, nodes) => {
                let Some(address) = nodes.get(self.favourite) else { return };
                http.list(address, bucket).await
            }
            Way::Native(client) => over_native::list(client, bucket).await,
        };
        self.recorder.count(matches!(answer, Ok(Answer::Page(_))));
        let Ok(Answer::Page(keys)) = answer else {
            return self.note_if_odd(&format!("a list of {bucket}"), answer);
        };
        if let Some(key) = keys.iter().find(|key| !self.workload.has_key(key)) {
            self.recorder.odd(format!("{} lists {key}, which nobody wrote", self.host()));
        }
    }

    /// Records the answer to a failed get or listing, unless the faults can explain it.
    fn note_if_odd(&self, request: &str, answer: Result<Answer, Failure>) {
        match answer {
            Ok(Answer::Problem(kind)) if REFUSALS.contains(&kind.as_str()) => {}
            Err(Failure::Refused(_) | Failure::Unknown(_) | Failure::Lost(_)) => {}
            odd => self.recorder.odd(format!("{} answers {request} with {odd:?}", self.host())),
        }
    }

    /// Sends a write until it is stored or the session gives up.
    pub(super) async fn send(
        &mut self,
        (id, key): (WriteId, KeyIndex),
        change: Change<'_>,
    ) -> Sent {
        let (http, addresses) = match &self.way {
            Way::Http(http, addresses) => (http.clone(), addresses.clone()),
            Way::Native(client) => {
                return self.judge((NATIVE, self.send_native(client, id, change).await));
            }
        };
        // Without an idempotency key, there is only one attempt, and no request id identifies the
        // version. Then its value must do so, which works only if replies show all siblings.
        let may_go_without = change.value.is_some()
            && !self.workload.last_write_wins(key)
            && !sees_unseen_deletes(key);
        let with_key = !(may_go_without && self.random.chance(300));
        let idempotency_key = with_key
            .then(|| self.recorder.idempotency_key(id, change.value.clone(), change.contexts));
        let attempts_max = if with_key { self.random.between(1, ATTEMPTS_MAX) } else { 1 };
        let doubles = with_key && self.random.chance(30);
        let change = Change { idempotency_key: idempotency_key.as_deref(), ..change };
        let recorder = self.recorder.clone();
        let attempt = async |host| {
            recorder.attempt(id, host);
            let Some(address) = addresses.get(host) else {
                return (host, Err(Failure::Refused("no address".into())));
            };
            (host, http.change(address, &change).await)
        };
        let mut certainly_failed = true;
        for _ in 0..attempts_max {
            let sent = if doubles {
                // An impatient client asks two nodes at once. The answer that proves more counts.
                let (one, other) = (self.favourite, self.draw_host());
                let (first, second) = tokio::join!(attempt(one), attempt(other));
                if weight(&second.1) > weight(&first.1) { second } else { first }
            } else {
                attempt(self.favourite).await
            };
            match self.judge(sent) {
                Sent::Failed => {}
                Sent::Unknown => certainly_failed = false,
                stored @ Sent::Stored(..) => return stored,
            }
            self.favourite = self.draw_host();
        }
        if certainly_failed { Sent::Failed } else { Sent::Unknown }
    }

    fn judge(&self, (host, answer): (HostIndex, Result<Answer, Failure>)) -> Sent {
        match answer {
            Ok(Answer::Stored(context, receipt)) => Sent::Stored(host, (context, receipt)),
            Ok(Answer::Problem(kind)) => match kind.as_str() {
                "outcome-unknown" => Sent::Unknown,
                // The client itself has written too many siblings.
                "too-many-siblings" => Sent::Failed,
                kind if REFUSALS.contains(&kind) => Sent::Failed,
                kind => {
                    self.recorder.odd(format!("{host} refuses a good write: {kind}"));
                    if kind == "internal" { Sent::Unknown } else { Sent::Failed }
                }
            },
            Ok(other) => {
                self.recorder.odd(format!("{host} answers a write with {other:?}"));
                Sent::Unknown
            }
            // Only the client library reports this, for a write that it considers invalid.
            Err(Failure::Odd(what)) => {
                self.recorder.odd(format!("a native write is refused: {what}"));
                Sent::Failed
            }
            Err(Failure::Refused(_)) => Sent::Failed,
            Err(_) => Sent::Unknown,
        }
    }
}

/// Ranks two answers to the same write by what they prove: 3 for stored, 2 for possibly stored, 1
/// for an odd refusal, 0 for not applied.
fn weight(answer: &Result<Answer, Failure>) -> u8 {
    match answer {
        Ok(Answer::Stored(..)) => 3,
        Ok(Answer::Odd(_) | Answer::Object(..) | Answer::Page(_)) => 2,
        Ok(Answer::Problem(kind)) if kind == "outcome-unknown" || kind == "internal" => 2,
        Ok(Answer::Problem(kind)) if !REFUSALS.contains(&kind.as_str()) => 1,
        Ok(Answer::Problem(_)) | Err(Failure::Refused(_)) => 0,
        Err(_) => 2,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clock::RunClock;
    use crate::cluster::{Addresses, Secrets};
    use crate::http::HttpClient;
    use crate::observations::Recorder;
    use crate::workload::Workload;
    use dynamo_messages::Receipt;
    use dynamo_types::ClusterId;
    use dynamo_versioning::ContextKey;

    fn session() -> Session {
        let secrets = Secrets {
            cluster: ClusterId(1),
            secret: [7; 32],
            context_key: ContextKey::derive(&[7; 32]),
            nodes: Vec::new(),
        };
        let recorder = Recorder::new(RunClock::start(), secrets);
        let way = Way::Http(HttpClient::default(), Addresses::default());
        Session::new(1, 7, way, Arc::new(Workload::draw(7, false)), recorder)
    }

    fn problem(kind: &str) -> Result<Answer, Failure> {
        Ok(Answer::Problem(kind.to_owned()))
    }

    #[test]
    fn a_write_counts_as_failed_only_if_it_certainly_had_no_effect() {
        let session = session();
        let failed = |answer| matches!(session.judge((HostIndex(0), answer)), Sent::Failed);
        let unknown = |answer| matches!(session.judge((HostIndex(0), answer)), Sent::Unknown);
        assert!(failed(Err(Failure::Refused(String::new()))));
        assert!(unknown(Err(Failure::Lost(String::new()))));
        assert!(unknown(problem("outcome-unknown")));
        for kind in ["not-enough-replicas", "overloaded", "stopping", "too-many-siblings"] {
            assert!(failed(problem(kind)), "{kind}");
        }
        assert!(session.recorder.lock().odd.is_empty());
    }

    #[test]
    fn refusals_of_valid_writes_are_recorded() {
        let session = session();
        let judge = |answer| session.judge((HostIndex(0), answer));
        assert!(matches!(judge(problem("request-id-reused")), Sent::Failed));
        assert!(matches!(judge(problem("internal")), Sent::Unknown));
        assert!(matches!(judge(Ok(Answer::Odd("?".into()))), Sent::Unknown));
        assert_eq!(session.recorder.lock().odd.len(), 3);
    }

    #[test]
    fn answers_are_ranked_by_what_they_prove() {
        let receipt = Receipt { copies: 2, synced: 2, nodes: 2, zones: 2, hints: 0 };
        let order = [
            problem("overloaded"),
            problem("invalid-context"),
            Err(Failure::Lost(String::new())),
            Ok(Answer::Stored("abc".into(), receipt)),
        ];
        let weights: Vec<u8> = order.iter().map(weight).collect();
        assert_eq!(weights, [0, 1, 2, 3]);
    }
}
