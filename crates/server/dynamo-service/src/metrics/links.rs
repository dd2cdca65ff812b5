//! The runtime's own counters.

dynamo_types::counters! {
    /// Counts links that were refused, messages that links did not carry, and surveys.
    pub struct LinkCounters;

    /// Messages to members without a link.
    sends_without_link,
    /// Messages to members whose lane was full, or that found no memory.
    sends_queue_full,
    /// Datagrams to members without a link, or whose path does not carry them.
    datagrams_not_sent,
    /// Links of unknown nodes.
    links_of_strangers,
    /// Links of unknown nodes that were refused because there were too many.
    strangers_refused,
    /// Frames of members that could not be decoded.
    undecodable_peer_frames,
    /// Frames of clients that could not be decoded.
    undecodable_client_frames,
    /// Requests beyond the bound for one client.
    client_requests_over_cap,
    /// Large puts and copies from other nodes that found no memory.
    peer_writes_refused,
    /// Replies to clients that had gone or did not read them.
    replies_lost,
    /// Times that this node asked the members for their figures, because an operator looked.
    overview_rounds,
}
