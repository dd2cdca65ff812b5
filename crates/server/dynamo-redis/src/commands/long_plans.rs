//! Makes the plans of requests with very many keys, one at a time and beside the listeners.
//!
//! A plan of 120,000 steps takes up to 100 ms and 45 MiB. So its request first waits for a turn, and then lends the
//! session to the [listeners' second thread](dynamo_service::Door::build).

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Deferred, STEP_BYTES, Session, find, plan, steps_max};
use crate::pipeline::Envelope;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::request::{Request, WORD_OVERHEAD};

/// A plan of up to this many steps takes about a millisecond, and waits for nothing.
const QUICK_STEPS_MAX: usize = 5_000;
/// How long a turn lasts for each step: about the time to plan it. A crowd of requests then waits
/// for turns, instead of reserving all memory at once and being refused.
const TURN_PER_STEP: Duration = Duration::from_micros(1);

/// The steps of a request whose plan is long.
fn steps_if_long(session: &Session, request: &Request) -> Option<usize> {
    // A step needs a word, so ordinary requests need no second search for their command.
    if request.bytes + session.queued_bytes() <= WORD_OVERHEAD * QUICK_STEPS_MAX {
        return None;
    }
    let steps = steps_max(session, find(&request.words).ok()?, request);
    (steps > QUICK_STEPS_MAX).then_some(steps)
}

/// A plan without a reply, which ends when it is the turn of this request. `None` if the request needs no turn.
/// The memory for requests bounds how many wait.
pub(super) fn turn_for(session: &Session, request: &Request) -> Option<Plan> {
    let steps = steps_if_long(session, request)?;
    let length = TURN_PER_STEP * u32::try_from(steps).unwrap_or(u32::MAX);
    let turns = session.shared.long_plans.clone();
    Some(Plan::alone(async move {
        // The sender goes away only with the runtime.
        let _granted = turns.take(1, async move { tokio::time::sleep(length).await }).await;
        Ok(Reply::Sequence(Vec::new()))
    }))
}

/// Plans a request that has waited. For a long one, it returns a plan without a reply, which holds the memory of the
/// true plan and ends when that is [made](Deferred::Planned).
pub(super) fn plan_after_wait(
    session: &mut Session,
    request: Request,
    has_room: impl FnOnce(usize) -> bool,
) -> (Plan, Envelope) {
    let Some(steps) = steps_if_long(session, &request) else {
        return plan(session, request, has_room);
    };
    let bytes = request.bytes + STEP_BYTES * steps;
    if !has_room(bytes) {
        return plan(session, request, |_| false);
    }
    let envelope =
        Envelope { bytes: bytes + session.queued_bytes(), ..Envelope::new(session.version) };
    let (mut lent, (made, awaited)) = (session.lend(), oneshot::channel());
    session.deferred = Some(Deferred::Planned(awaited));
    let planning = session.shared.door.build(move || {
        lent.refresh();
        let planned = plan(&mut lent, request, |_| true);
        // The connection may have ended meanwhile.
        let _sent = made.send(Box::new((lent, planned)));
    });
    let wait = Plan::alone(async move {
        planning.await;
        Ok(Reply::Sequence(Vec::new()))
    });
    (wait, envelope)
}
