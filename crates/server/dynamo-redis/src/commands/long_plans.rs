//! Spaces out the plans of requests with very many keys.
//!
//! A plan of 120,000 steps takes the listener's thread for 30 ms, so several in a row would hold up small requests.

use std::sync::Arc;
use std::time::Duration;

use dynamo_service::slices::take_turn;

use super::{Session, find, steps_max};
use crate::plan::Plan;
use crate::reply::Reply;
use crate::request::{Request, WORD_OVERHEAD};

/// A plan of up to this many steps takes about a millisecond, and waits for nothing.
const QUICK_STEPS_MAX: usize = 5_000;
/// The pause after a long plan: four times what its steps take.
const PAUSE_PER_STEP: Duration = Duration::from_micros(1);

/// A plan without a reply, which ends when it is the turn of this request. `None` if the request needs no turn.
/// The memory for requests bounds how many wait.
pub(super) fn turn_for(session: &Session, request: &Request) -> Option<Plan> {
    let queued = session.queued_bytes();
    // A step needs a word, so ordinary requests need no second search for their command.
    if request.bytes + queued <= WORD_OVERHEAD * QUICK_STEPS_MAX {
        return None;
    }
    let steps = steps_max(session, find(&request.words).ok()?, request);
    let pause = PAUSE_PER_STEP * u32::try_from(steps).unwrap_or(u32::MAX);
    let turns = Arc::clone(&session.shared.long_plans);
    (steps > QUICK_STEPS_MAX).then(|| {
        Plan::alone(async move {
            let hold = async move {
                // The connection plans in this round, and the pause follows, however long that takes.
                tokio::task::yield_now().await;
                tokio::time::sleep(pause).await;
            };
            // The sender goes away only with the runtime.
            let _granted = take_turn(turns, hold).await;
            Ok(Reply::Sequence(Vec::new()))
        })
    })
}
