//! Encodes and sends the replies to native clients. Long ones are encoded beside the event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use dynamo_messages::encoding::{ClientFrame, encode_client};
use dynamo_messages::{Failure, Invalid, Reply, Updated};
use dynamo_service::Door;
use dynamo_service::audit::{Entry, Occasion};
use dynamo_service::load::Exchange;
use dynamo_service::memory::discard;
use dynamo_service::metrics::Route;
use dynamo_service::problem::ProblemKind;
use dynamo_service::quota::{Quota, SMALL_BYTES_MAX, Share};
use dynamo_service::request_log::RequestDetails;
use dynamo_service::tenants;
use dynamo_transport::frame::COPY_BYTES_MAX;
use dynamo_transport::{Lane, LinkSender, SendError};

use super::{Call, NativeServer, overloaded, without_results};
use crate::links::Links;
use crate::older_clients;

/// All replies use one lane, because a link serves only one client.
const REPLY_LANE: Lane = Lane::Foreground(0);

/// The lane for short replies while long ones fill [`REPLY_LANE`].
const SPARE_LANE: Lane = Lane::Background;

/// With one more reply of 17 MiB, the spare lane still has 2 MiB for short ones.
const SPARE_RESULT_BYTES_MAX: usize = 16 << 20;

/// Refusals are shorter than this. So many bytes of them wait on a lane without a share, which suffices for the
/// 1,024 requests of a client.
const TINY_BYTES_MAX: usize = 256;
const TINY_QUEUE_BYTES_MAX: usize = 3 * SMALL_BYTES_MAX;

/// What a queued reply takes beyond its bytes and their copy: its place in the queue, and its share.
const QUEUED_BYTES: usize = 128;

/// The event loop encodes all replies below this size itself: handing one on would cost as much.
const SHORT_BYTES_MAX: usize = 32 << 10;
/// What the event loop encodes of longer replies in one iteration: a few milliseconds.
const ITERATION_BYTES_MAX: usize = 1 << 20;

/// The replies that the event loop has encoded itself, or has handed on.
#[derive(Debug, Default)]
pub(super) struct Encoding {
    iteration_bytes: AtomicUsize,
    /// The handed-on replies that reached no client. Each unfinished one holds a clone.
    lost: Arc<AtomicU64>,
}

impl Encoding {
    /// Counts a reply, and says whether it is too much for this iteration.
    fn is_busy_with(&self, bytes: usize) -> bool {
        self.iteration_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > ITERATION_BYTES_MAX
    }
}

impl NativeServer {
    pub(crate) fn begin_iteration(&self) {
        self.encoding.iteration_bytes.store(0, Ordering::Relaxed);
    }

    /// Whether no reply is being encoded.
    pub(crate) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.encoding.lost) == 1
    }

    /// Sends a reply. If there is no room for an object in memory, in a frame or on the lane, the
    /// client learns why it gets none.
    pub(crate) fn reply(&self, links: &mut Links, call: Call, reply: Reply) {
        tenants::within(call.tenant(), || self.reply_as_tenant(links, call, reply));
    }

    fn reply_as_tenant(&self, links: &mut Links, call: Call, mut reply: Reply) {
        let client = links.client(call.link);
        if let Some(client) = client {
            if older_clients::may_mislead_backup(&reply, client.format) {
                let (principal, address) = (&call.client.credential.principal, call.client.address);
                tracing::warn!(%principal, %address, "a client of release 0.1.2 has listed the buckets, but cannot see or back up all of them");
                self.has_hidden_buckets.store(true, Ordering::Relaxed);
            }
            reply = older_clients::adapt_reply(reply, client.format, call.is_bulk());
        }
        let bytes = reply.value_bytes();
        // Only a get that is served says something about the sizes of objects.
        if let Some(client) = client
            && call.ticket.route() == Route::Get
            && !matches!(reply, Reply::Failed(_))
        {
            client.reply_size.note(bytes);
        }
        let mut share = None;
        if bytes > SMALL_BYTES_MAX {
            share = client.and_then(|_| self.replies.take(bytes));
            if share.is_none()
                && let Some(refusal) = without_room(&call, &reply)
            {
                discard(std::mem::replace(&mut reply, refusal));
            }
        }
        // A reply waits for the other thread only with a share, which bounds that queue.
        if let Some(client) = client
            && (share.is_some() || (SHORT_BYTES_MAX..=SMALL_BYTES_MAX).contains(&bytes))
            && self.encoding.is_busy_with(bytes)
            && let Some(share) = share.take().or_else(|| self.replies.take(bytes))
        {
            let (door, budgets) =
                (self.door.clone(), [&self.replies, &client.backlog].map(Quota::clone));
            let (sender, lost) = (client.sender.clone(), Arc::clone(&self.encoding.lost));
            tokio::spawn(self.door.build(move || {
                let outlet = Outlet { sender: &sender, budgets: budgets.each_ref() };
                let is_lost = !send(&door, Some(outlet), call, reply, Some(share));
                lost.fetch_add(is_lost.into(), Ordering::Relaxed);
            }));
            return;
        }
        let outlet =
            client.map(|it| Outlet { sender: &it.sender, budgets: [&self.replies, &it.backlog] });
        let is_lost = !send(&self.door, outlet, call, reply, share);
        links.counters.replies_lost += u64::from(is_lost);
        if self.encoding.lost.load(Ordering::Relaxed) > 0 {
            links.counters.replies_lost += self.encoding.lost.swap(0, Ordering::Relaxed);
        }
    }
}

/// What replaces a reply that finds no memory; `None` if the reply needs none.
fn without_room(call: &Call, reply: &Reply) -> Option<Reply> {
    match reply.plain() {
        Reply::Updated(updated) => Some(without_results(updated)),
        Reply::Activity(_) => Some(overloaded()),
        _ => {
            matches!(call.ticket.route(), Route::Get | Route::List | Route::Query | Route::Changes)
                .then(overloaded)
        }
    }
}

/// Encodes a reply, and ends its call. `share` is the memory that was reserved for a large one. Returns whether
/// the link has taken it.
fn send(
    door: &Door,
    outlet: Option<Outlet<'_>>,
    call: Call,
    reply: Reply,
    share: Option<Share>,
) -> bool {
    let is_object = matches!(
        reply.plain(),
        Reply::Object(_)
            | Reply::Snapshot(_)
            | Reply::Updated(Updated { receipt: None, is_repeat: false, .. })
    );
    let without_room = without_room(&call, &reply);
    let mut problem = None;
    // The metrics count the reply that was encoded last.
    let mut encode = |reply: Reply| {
        problem = match reply.plain() {
            Reply::Failed(failure) => Some(ProblemKind::of_failure(failure)),
            Reply::RangeRefused { .. } => Some(ProblemKind::IndexBuilding),
            Reply::IndexRefused { reason, .. } => Some(ProblemKind::of_index_refusal(*reason)),
            Reply::ChangesRefused { reason, .. } => Some(ProblemKind::of_feed_refusal(*reason)),
            _ => problem,
        };
        encode_client(&ClientFrame::Reply { id: call.id, reply })
    };
    let mut frame = encode(reply);
    if let Some(refusal) = &without_room {
        let memory = share.map_or_else(|| door.reserve_reply(frame.len()), Ok);
        frame = memory.map_or_else(|_| encode(refusal.clone()), |memory| memory.tie_to(frame));
    }
    let sent_bytes = frame.len() as u64;
    let sent = outlet.map(|outlet| {
        let error = match outlet.queue(REPLY_LANE, frame.clone()) {
            Err(error @ (SendError::TooLong { .. } | SendError::QueueFull)) => error,
            sent => return sent,
        };
        // A write keeps its own reply, because its client must learn that it was stored. But long results must
        // leave room for the short replies.
        let is_crowding = frame.len() > TINY_BYTES_MAX
            && outlet.sender.queued_bytes(SPARE_LANE) > SPARE_RESULT_BYTES_MAX;
        let refusal = if is_object { refusal(error) } else { without_room.filter(|_| is_crowding) };
        let frame = refusal.map_or(frame, encode);
        let sent = outlet.queue(SPARE_LANE, frame);
        if sent == Err(SendError::QueueFull) {
            tracing::warn!(link = %call.link, "closing the link of a client that has too many unread replies");
            outlet.sender.close();
        }
        sent
    });
    if let Some(note) = call.note {
        if note.occasion == Occasion::Refusal {
            problem = Some(ProblemKind::Forbidden);
        }
        door.audit(&Entry {
            occasion: note.occasion,
            principal: Some(&call.client.credential.principal),
            address: call.client.address,
            operation: call.operation,
            details: note.details.as_deref(),
            problem,
        });
    }
    drop(call.lists);
    let (route, client) = (call.ticket.route(), &*call.client);
    // The state machine ends the long poll of a client that has disconnected with this refusal.
    problem.take_if(|kind| {
        *kind == ProblemKind::Overloaded && route == Route::Changes && sent.is_none()
    });
    let took = door.finish(call.ticket, problem);
    let is_sent = matches!(sent, Some(Ok(())));
    if call.is_probe {
        return is_sent;
    }
    let (credential, address) = (Some(&client.credential), &client.address);
    let received_bytes = call.frame_bytes as u64;
    let exchange = Exchange { credential, address, problem, received_bytes, sent_bytes };
    door.metrics().load().count(exchange, call.bucket.as_ref());
    door.log_request(route, took, problem, || {
        let operation = if route == Route::Other { call.operation } else { route.name() };
        let mut details = RequestDetails::new(operation, client.address, Some(&client.credential));
        (details.bucket, details.key) = (call.bucket, call.key);
        details
    });
    is_sent
}

/// A client's link, and the budgets for its small replies in the order in which they are tried.
#[derive(Debug, Clone, Copy)]
struct Outlet<'a> {
    sender: &'a LinkSender,
    budgets: [&'a Quota; 2],
}

impl Outlet<'_> {
    /// Queues a reply. A small one needs a share only if others wait before it.
    fn queue(self, lane: Lane, mut frame: Bytes) -> Result<(), SendError> {
        let is_tiny = frame.len() <= TINY_BYTES_MAX;
        let free_bytes = if is_tiny { TINY_QUEUE_BYTES_MAX } else { SMALL_BYTES_MAX };
        if frame.len() <= SMALL_BYTES_MAX && self.sender.queued_bytes(lane) > free_bytes {
            let bytes = frame.len() + frame.len().min(COPY_BYTES_MAX) + QUEUED_BYTES;
            let share = self.budgets.iter().find_map(|budget| budget.take(bytes));
            frame = share.ok_or(SendError::QueueFull)?.tie_to(frame);
        }
        self.sender.send(lane, frame)
    }
}

/// The reply to a get whose object could not be sent.
fn refusal(error: SendError) -> Option<Reply> {
    match error {
        SendError::TooLong { length, max } => {
            let detail = format!(
                "the versions of this key take {length} bytes, and a reply has at most {max}: get \
                 them over HTTP and merge them, or delete the key"
            );
            let reason = Invalid::ValueTooLarge;
            Some(Reply::Failed(Failure::Invalid { reason, detail }))
        }
        SendError::QueueFull => Some(overloaded()),
        SendError::Gone => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_learns_why_it_gets_no_object() {
        let too_long = refusal(SendError::TooLong { length: 40_000_000, max: 17_891_328 });
        let Some(Reply::Failed(Failure::Invalid { reason, detail })) = too_long else {
            panic!("{too_long:?}");
        };
        assert_eq!(reason, Invalid::ValueTooLarge);
        assert!(detail.contains("40000000 bytes") && detail.contains("over HTTP"), "{detail}");
        assert_eq!(refusal(SendError::QueueFull), Some(overloaded()));
        assert_eq!(refusal(SendError::Gone), None);
    }
}
