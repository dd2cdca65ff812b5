//! The response to a batch write. Each result is encoded when it arrives.

use axum::body::Body;
use bytes::Bytes;
use dynamo_service::Door;
use dynamo_service::metrics::Outcome;
use dynamo_service::quota::Share;
use dynamo_types::Key;
use http::header::ETAG;
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;
use utoipa::ToSchema;

use crate::conditions;
use crate::objects::{Written, receipt_value};
use crate::problem::{Problem, ProblemBody, ProblemKind};
use crate::router::json_response;

/// A result has a context or a problem's detail of at most 4 KiB, and some short fields.
pub(super) const RESULT_BYTES_MAX: usize = 5 << 10;

/// The results of a batch write.
#[derive(ToSchema)]
#[schema(as = WriteResults)]
#[expect(dead_code, reason = "it only describes the JSON that `Results` writes")]
pub(super) struct ResultsBody<'a> {
    /// One result for each operation, in the order of the request.
    results: Vec<ResultBody<'a>>,
}

/// The result of one operation.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = WriteResult)]
pub(super) struct ResultBody<'a> {
    /// 204, or the status of the problem.
    status: u16,
    /// Send it with the next write of this key. Typed values have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    context: Option<&'a str>,
    /// What was stored where, as in Dynamo-Receipt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    receipt: Option<&'a str>,
    /// The value's ETag with its quotes, in a linearizable bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    etag: Option<&'a str>,
    /// A number that grows with each write of the key, in a linearizable bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    fencing_token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    problem: Option<ProblemBody<'a>>,
}

/// The failure that represents a batch in the request log, where a thousand entries would displace
/// all others. It travels as an extension of the response.
#[derive(Debug, Clone)]
pub(crate) struct WorstFailure {
    pub(crate) kind: ProblemKind,
    pub(crate) key: Key,
}

pub(super) struct Results {
    /// By the position of the operation. A result is empty until its operation has ended.
    encoded: Vec<Bytes>,
    is_retry: bool,
    worst: Option<WorstFailure>,
}

impl Results {
    pub(super) fn new(count: usize, is_retry: bool) -> Self {
        Self { encoded: vec![Bytes::new(); count], is_retry, worst: None }
    }

    pub(super) fn succeed(&mut self, index: usize, written: &Written) {
        let receipt = written.receipt.map(|it| receipt_value(it, written.extras.quorum));
        let version = written.extras.version;
        let etag = version.map(conditions::tag);
        self.encoded[index] = encode(&ResultBody {
            status: StatusCode::NO_CONTENT.as_u16(),
            context: written.context.as_deref(),
            receipt: receipt.as_ref().map(text),
            etag: etag.as_ref().map(text),
            fencing_token: version.map(|version| version.counter),
            problem: None,
        });
    }

    /// Reports the same problem for several operations, each given by its position and key.
    pub(super) fn fail(
        &mut self,
        operations: impl IntoIterator<Item = (usize, Key)>,
        problem: Problem,
    ) {
        let problem = if self.is_retry { problem.of_retry() } else { problem };
        let (kind, etag) = (problem.kind, problem.headers.iter().find(|(name, _)| name == ETAG));
        let encoded = encode(&ResultBody {
            status: kind.status().as_u16(),
            etag: etag.map(|(_, tag)| text(tag)),
            problem: Some(problem.document()),
            ..ResultBody::default()
        });
        for (index, key) in operations {
            self.encoded[index] = encoded.clone();
            if Outcome::of(Some(kind)) > Outcome::of(self.worst.as_ref().map(|worst| worst.kind)) {
                self.worst = Some(WorstFailure { kind, key });
            }
        }
    }

    /// The writes have happened, so the response cannot be refused. If the reply memory is full, the
    /// response keeps a part of the memory that the batch has `reserved`.
    pub(super) fn into_response(self, door: &Door, mut reserved: Share) -> Response<Body> {
        let json = [&br#"{"results":["#[..], &self.encoded.join(&b','), b"]}"].concat();
        let memory = door.reserve_reply(json.len());
        let memory = memory.unwrap_or_else(|_| reserved.split_off(json.len()));
        let mut response = json_response(memory.tie_to(json.into()).into());
        if let Some(worst) = self.worst {
            response.extensions_mut().insert(worst);
        }
        response
    }
}

fn encode(result: &ResultBody<'_>) -> Bytes {
    serde_json::to_vec(result).expect("strings and numbers can be written").into()
}

fn text(header: &HeaderValue) -> &str {
    header.to_str().expect("receipts and ETags are ASCII")
}
