//! Native clients: requests in frames over QUIC, many at once on one link.
//!
//! A client's certificate says what it may do: role `client` reads and writes objects, and role
//! `admin` also changes the settings of buckets and the members. The node closes the link of a
//! client that sends an undecodable frame.

use bytes::Bytes;
use dynamo_messages::encoding::{ClientFrame, decode_client, encode_client};
use dynamo_messages::{Failure, Invalid, Reply, Request};
use dynamo_transport::{Lane, LinkId, Role, SendError};

use crate::links::Links;

/// All replies use one lane, because a link serves only one client.
const REPLY_LANE: Lane = Lane::Foreground(0);

/// The lane for short replies while long ones fill [`REPLY_LANE`].
const SPARE_LANE: Lane = Lane::Background;

/// When a client with too many requests should try again, in milliseconds: some of its own requests
/// will have ended by then.
const RETRY_AFTER_MS: u32 = 20;

/// Decodes a client's frame. Returns the request if it is for the state machine, and answers it
/// here if not.
pub(crate) fn accept(
    links: &mut Links,
    link: LinkId,
    frame: Bytes,
    requests_max: usize,
) -> Option<(u64, Request)> {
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
    if client.in_flight >= requests_max {
        links.counters.client_requests_over_cap += 1;
        send(links, link, id, overloaded());
        return None;
    }
    if client.role != Role::Admin
        && let Some(refusal) = admins_only(&request)
    {
        send(links, link, id, refusal);
        return None;
    }
    client.in_flight += 1;
    Some((id, request))
}

/// Answers a request that [`accept`] let through.
pub(crate) fn reply(links: &mut Links, link: LinkId, id: u64, reply: Reply) {
    if let Some(client) = links.client(link) {
        client.in_flight = client.in_flight.saturating_sub(1);
    }
    send(links, link, id, reply);
}

/// Sends a reply. If no frame or lane has room for an object, the client learns why it gets none.
fn send(links: &mut Links, link: LinkId, id: u64, reply: Reply) {
    let is_object = matches!(reply, Reply::Object(_));
    let frame = encode_client(&ClientFrame::Reply { id, reply });
    let sent = links.client(link).map(|client| {
        let error = match client.sender.send(REPLY_LANE, frame.clone()) {
            Err(error @ (SendError::TooLong { .. } | SendError::QueueFull)) => error,
            sent => return sent,
        };
        // A put keeps its own reply, which is short: its client must learn that it was stored.
        let frame = match refusal(error).filter(|_| is_object) {
            Some(reply) => encode_client(&ClientFrame::Reply { id, reply }),
            None => frame,
        };
        client.sender.send(SPARE_LANE, frame)
    });
    if !matches!(sent, Some(Ok(()))) {
        links.counters.replies_lost += 1;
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

fn refuse_link(links: &mut Links, link: LinkId, error: &dyn std::fmt::Display) {
    tracing::warn!(%link, %error, "a client does not keep to the protocol");
    links.counters.undecodable_client_frames += 1;
    links.drop_client(link);
}

/// The answer to a client that has too many requests in progress, or asks a stopping node.
pub(crate) fn overloaded() -> Reply {
    Reply::Failed(Failure::Overloaded { retry_after_ms: RETRY_AFTER_MS })
}

/// The refusal of a request that needs role `admin`; `None` for requests that every client may
/// make.
fn admins_only(request: &Request) -> Option<Reply> {
    let (reason, what) = match request {
        Request::PutBucket { .. } => (Invalid::Settings, "settings of buckets need"),
        Request::PlanChange { .. }
        | Request::CommitChange { .. }
        | Request::CancelMoves
        | Request::ForceMoves { .. } => (Invalid::Change, "changes of the members need"),
        Request::Get { .. }
        | Request::Mutate(_)
        | Request::List { .. }
        | Request::GetBucket { .. }
        | Request::ListBuckets
        | Request::Cluster
        | Request::Ring
        | Request::Transfers
        | Request::Explain { .. } => return None,
    };
    let detail = format!("{what} a certificate of role admin");
    Some(Reply::Failed(Failure::Invalid { reason, detail }))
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
