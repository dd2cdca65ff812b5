//! Native clients: requests in frames over QUIC, many at once on one link.
//!
//! A client's certificate says what it may do: `read`, also `write`, or as `admin` also change the
//! settings of buckets and the members. The node closes the link of a client that sends an
//! undecodable frame.

mod replies;
mod reply_size;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_config::settings::Settings;
use dynamo_messages::encoding::{ClientFrame, decode_client};
use dynamo_messages::{BULK_ID_BIT, Failure, Invalid, Reply, Request, Updated};
use dynamo_service::audit::{self, Occasion};
use dynamo_service::clock::Clock;
use dynamo_service::input::NodeHandle;
use dynamo_service::metrics::{Protocol, Route};
use dynamo_service::permissions::Operation;
use dynamo_service::quota::{Quota, Share};
use dynamo_service::tenants::{Tenant, Tenants};
use dynamo_service::{Door, Ticket};
use dynamo_transport::{Endpoint, LinkId};
use dynamo_types::{Bucket, Instant, Key};

use crate::links::{ClientIdentity, ClientLink, Links};
use crate::peers::Peers;
use crate::waiters::is_long_poll;
use replies::Encoding;
pub(crate) use reply_size::ReplySize;

/// When a client with too many requests should try again, in milliseconds: some of its own requests
/// will have ended by then.
const RETRY_AFTER_MS: u32 = 20;

/// Lists of this memory have 7,000 elements, and take the event loop up to 2 ms. After longer ones, other long
/// frames pause for three times as long as these lists take.
const QUICK_LIST_BYTES_MAX: usize = 512 << 10;
const PAUSE_NANOS_PER_BYTE: u64 = 14;

/// The clients of all releases probe a node by reading this bucket's settings.
const PROBE_BUCKET: &str = "probe";

/// Admits and answers the requests of all native clients.
#[derive(Debug)]
pub(crate) struct NativeServer {
    pub(crate) door: Door,
    pub(crate) tenants: Tenants,
    /// The memory of all requests. A lone one may be charged with just this much.
    bytes_max: usize,
    replies: Quota,
    encoding: Encoding,
    /// Set when a possible backup gets an incomplete list of buckets. The survey clears it.
    pub(crate) has_hidden_buckets: AtomicBool,
}

/// A request that awaits its reply.
#[derive(Debug)]
pub(crate) struct Call {
    /// The client's link, which may close before the reply.
    pub(crate) link: LinkId,
    /// The client's own id for the request.
    id: u64,
    ticket: Ticket,
    client: Arc<ClientIdentity>,
    /// The operation, bucket and key are for the logs.
    operation: &'static str,
    bucket: Option<Bucket>,
    key: Option<Key>,
    /// Liveness probes are left out of the load tables and the request log.
    is_probe: bool,
    frame_bytes: usize,
    /// The memory that the lists of an update take beyond their frame.
    lists: Share,
    /// Only the few requests that the audit log records have a note.
    note: Option<Box<AuditNote>>,
}

/// What the audit log needs once the reply is known.
#[derive(Debug)]
struct AuditNote {
    occasion: Occasion,
    details: Option<String>,
}

impl Call {
    pub(crate) fn is_disconnected(&self, links: &Links) -> bool {
        links.client(self.link).is_none()
    }

    pub(crate) fn tenant(&self) -> Tenant {
        self.client.tenant
    }

    pub(crate) fn is_bulk(&self) -> bool {
        self.id & BULK_ID_BIT != 0
    }

    /// Whether this is a get behind other requests of its client. Bulk work does not count: admission makes it
    /// yield, and it must not hold the capacity for pipelined gets meanwhile.
    pub(crate) fn is_pipelined_get(&self, client: &ClientLink) -> bool {
        self.ticket.route() == Route::Get && !self.is_bulk() && client.places.taken() > 1
    }
}

impl NativeServer {
    pub(crate) fn new(node: &NodeHandle, settings: &Settings, clock: Clock) -> Self {
        let bytes_max = settings.bytes_in_flight_max;
        let door = Door::new(node, Protocol::Native, clock, bytes_max);
        // Every node has this listener, so it configures the log that all listeners share.
        door.metrics().request_log().set_slow_threshold(settings.slow_threshold);
        Self {
            door,
            tenants: node.tenants().clone(),
            bytes_max,
            replies: node.memory(bytes_max).replies.clone(),
            encoding: Encoding::default(),
            has_hidden_buckets: AtomicBool::new(false),
        }
    }

    /// Decodes a client's frame. Returns the request if it is for the state machine, and answers it
    /// here if not.
    pub(crate) fn accept(
        &self,
        (links, peers): (&mut Links, &Peers),
        link: LinkId,
        frame: Bytes,
        now: Instant,
    ) -> Option<(Call, Request)> {
        let frame_bytes = frame.len();
        let memory = self.door.reserve_request(frame_bytes);
        let has_room = memory.is_ok();
        // The share stays with the value, which may wait for a slow replica after the reply.
        let frame = memory.unwrap_or_default().tie_to(frame);
        let (id, request) = match decode_client(frame) {
            Ok(ClientFrame::Request { id, request }) => (id, request),
            Ok(ClientFrame::Reply { .. }) => {
                refuse_link(links, link, &"a client sent a reply");
                return None;
            }
            Err(error) => {
                refuse_link(links, link, &error);
                return None;
            }
        };
        let client = links.client(link)?;
        let operation = Operation::of(&request);
        let is_allowed = client.identity.credential.check(operation.needs, None).is_ok();
        let note = (!is_allowed || operation.needs == Permission::Admin).then(|| {
            Box::new(AuditNote {
                occasion: if is_allowed { Occasion::Administration } else { Occasion::Refusal },
                details: is_allowed.then(|| audit::details(&request)).flatten(),
            })
        });
        let mut ticket = Ticket::new(Route::of_native(&request), now);
        if id & BULK_ID_BIT == 0 {
            self.door.measure(&mut ticket, || bucket_of_object(&request));
        }
        if let Request::Changes(feed) = request.plain() {
            ticket.excuse_wait(feed.wait_ms);
        }
        let lists = list_memory(&request, frame_bytes);
        // A frame that is never paused must not make others pause either.
        if lists > QUICK_LIST_BYTES_MAX
            && frame_bytes > Endpoint::UNPAUSED_FRAME_BYTES_MAX
            && let Some(endpoint) = peers.endpoint()
        {
            endpoint.pause_long_frames(Duration::from_nanos(PAUSE_NANOS_PER_BYTE * lists as u64));
        }
        let lists = lists.min(self.bytes_max.saturating_sub(frame_bytes));
        let lists = self.door.reserve_request(lists);
        let has_room = has_room && lists.is_ok();
        let mut call = Call {
            link,
            id,
            ticket,
            client: Arc::clone(&client.identity),
            operation: operation.name,
            bucket: request.bucket().cloned(),
            key: request.object().map(|name| name.key.clone()),
            is_probe: matches!(&request, Request::GetBucket { bucket } if bucket.as_str() == PROBE_BUCKET),
            frame_bytes,
            lists: lists.unwrap_or_default(),
            note,
        };
        let refusal = if !is_allowed {
            forbidden(&request)
        } else if matches!(request.plain(), Request::Revoke { key, .. } if *key == client.key) {
            own_revocation()
        } else if !is_long_poll(&request) && call.ticket.take_place(&client.places).is_err() {
            links.counters.client_requests_over_cap += 1;
            overloaded()
        } else if !has_room {
            overloaded()
        } else {
            return Some((call, request));
        };
        self.reply(links, call, refusal);
        None
    }
}

/// An update's size is about its frame plus twelve bytes for each element of a list. Decoded, such an
/// element takes 32 to 64 bytes, and admission keeps a copy of a read.
fn list_memory(request: &Request, frame_bytes: usize) -> usize {
    let Request::Update(update) = request.plain() else { return 0 };
    update.size().saturating_sub(frame_bytes) * 6
}

/// The name of the bucket of a get or a write; empty for other requests.
fn bucket_of_object(request: &Request) -> &[u8] {
    request.object().map_or(&[], |name| name.bucket.as_bytes())
}

fn refuse_link(links: &mut Links, link: LinkId, error: &dyn std::fmt::Display) {
    tracing::warn!(%link, %error, "closing the link of a client that violates the protocol");
    links.counters.undecodable_client_frames += 1;
    links.drop_client(link);
}

/// The answer of a stopping node. No other refusal has a time of zero, so clients know to avoid the node.
pub(crate) fn stopping() -> Reply {
    Reply::Failed(Failure::Overloaded { retry_after_ms: 0 })
}

/// The answer to a request that finds no room.
pub(crate) fn overloaded() -> Reply {
    Reply::Failed(Failure::Overloaded { retry_after_ms: RETRY_AFTER_MS })
}

/// The answer in place of results that find no room. It must not deny a write that has happened.
pub(crate) fn without_results(updated: &Updated) -> Reply {
    match updated.receipt {
        None if !updated.is_repeat => overloaded(),
        receipt => {
            let copies = receipt.map_or(0, |receipt| receipt.copies);
            Reply::Failed(Failure::OutcomeUnknown { reached: copies, needed: copies })
        }
    }
}

/// Refusing this keeps the last administrator from locking everybody out.
fn own_revocation() -> Reply {
    let detail = "a client cannot revoke its own certificate; make another one with `dynamo-node \
                  add-client --role admin`, and use that";
    Reply::Failed(Failure::Invalid { reason: Invalid::Change, detail: detail.into() })
}

/// The answer to a client whose role does not allow the request. Released clients know no failure
/// for that, so it is the nearest kind of invalid request.
fn forbidden(request: &Request) -> Reply {
    let needs = Operation::of(request).needs;
    if needs == Permission::Script {
        let detail = "native clients cannot send scripts; use a Redis client".to_owned();
        return Reply::Failed(Failure::Invalid { reason: Invalid::Option, detail });
    }
    let (reason, what) = match request.plain() {
        _ if needs != Permission::Admin => (Invalid::Option, "this request"),
        Request::PutBucket { .. } | Request::RemoveBucket { .. } => {
            (Invalid::Settings, "changing bucket settings")
        }
        Request::PutIndex(_) | Request::DropIndex { .. } => {
            (Invalid::Settings, "changing an index")
        }
        Request::DeleteKeys { .. } => (Invalid::Settings, "deleting a bucket"),
        Request::Revoke { .. } => (Invalid::Change, "revoking a certificate"),
        _ => (Invalid::Change, "a membership change"),
    };
    let detail = format!("{what} needs a certificate of role {}", needs.name());
    Reply::Failed(Failure::Invalid { reason, detail })
}
