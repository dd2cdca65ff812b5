//! The headers `Dynamo-Deadline` and `Dynamo-Time`.
//!
//! The deadline is checked when the head of a request arrives, and again by the event loop, which
//! also shortens the timeout. It travels in a task-local variable, so handlers need not pass it on.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dynamo_messages::{Failure, Reply};
use dynamo_service::deadline::time_left;
use dynamo_service::input::AskError;
use dynamo_types::WallTime;
use http::{HeaderMap, HeaderName, HeaderValue, Response};

use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;

const DEADLINE: HeaderName = HeaderName::from_static("dynamo-deadline");
const TIME: HeaderName = HeaderName::from_static("dynamo-time");

/// Enough for the largest `i64`, and a limit that the OpenAPI description can state.
const DIGITS_MAX: usize = 19;

tokio::task_local! {
    /// Set while a request with the header is served.
    static CURRENT: Header;
}

/// The content of `Dynamo-Deadline`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Header {
    At(WallTime),
    /// The client only wants to learn the time.
    Unlimited,
    Malformed,
}

impl Header {
    /// `None` if the request lacks the header.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let mut given = headers.get_all(DEADLINE).iter();
        let text = given.next()?.to_str().unwrap_or_default();
        Some(match text.parse::<u64>() {
            _ if given.next().is_some() || text.len() > DIGITS_MAX => Self::Malformed,
            Ok(ms) if !text.starts_with('+') => Self::At(WallTime(ms.saturating_mul(1000))),
            _ if text == "none" => Self::Unlimited,
            _ => Self::Malformed,
        })
    }

    /// Serves a request under this header, and adds the time to its response.
    pub(crate) async fn apply_to<B>(
        self,
        state: Arc<HttpState>,
        serving: impl Future<Output = Result<Response<B>, Infallible>>,
    ) -> Result<Response<B>, Infallible> {
        let Ok(mut response) = CURRENT.scope(self, serving).await;
        response.headers_mut().insert(TIME, HeaderValue::from(now(&state).0 / 1000));
        Ok(response)
    }
}

/// The deadline of the request that this task serves.
pub(crate) fn current() -> Option<WallTime> {
    match CURRENT.try_get().ok()? {
        Header::At(deadline) => Some(deadline),
        Header::Unlimited | Header::Malformed => None,
    }
}

/// Refuses the current request if its deadline is malformed or has passed.
pub(crate) fn check(state: &HttpState) -> Result<(), Problem> {
    match CURRENT.try_get() {
        Ok(Header::Malformed) => Err(Problem::new(
            ProblemKind::InvalidHeader,
            "send one Dynamo-Deadline: either a number of milliseconds since 1970, or `none`",
        )),
        Ok(Header::At(deadline)) if time_left(deadline, now(state)).is_none() => Err(Problem::new(
            ProblemKind::DeadlinePassed,
            "the Dynamo-Deadline passed before the node could start the request, so this attempt \
             was not applied; compute a new deadline from Dynamo-Time, and try again",
        )),
        Ok(Header::At(_) | Header::Unlimited) | Err(_) => Ok(()),
    }
}

/// Reports the deadline as the cause if the node has refused to start a request that is now late.
pub(crate) fn check_refusal(
    state: &HttpState,
    result: &Result<Reply, AskError>,
) -> Result<(), Problem> {
    match result {
        Ok(Reply::Failed(Failure::Overloaded { .. })) | Err(AskError::Starting) => check(state),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Shortens a timeout that covers several requests to the node.
pub(crate) fn shorten(state: &HttpState, timeout: Duration) -> Duration {
    current().map_or(timeout, |at| time_left(at, now(state)).unwrap_or_default().min(timeout))
}

fn now(state: &HttpState) -> WallTime {
    state.node.cluster_time(state.clock.now().wall)
}
