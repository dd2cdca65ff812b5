//! Counters of what anti-entropy did.

dynamo_types::counters! {
    /// What the machine did since it was created. Each field's name is also part of its metric's
    /// name, between `dynamo_anti_entropy_` and `_total`.
    pub struct AntiEntropyCounters;

    /// Comparisons of roots that this node asked a peer for.
    roots_asked,
    /// Partitions found equal by their roots and clocks alone, whichever side asked.
    roots_equal,
    /// Sessions opened as the initiator.
    sessions_begun,
    /// Sessions answered.
    sessions_answered,
    /// Sessions refused to peers.
    sessions_refused,
    /// Complete exchanges, in either role.
    exchanges,
    /// Sessions that ended without a complete exchange.
    sessions_failed,
    /// Leaves compared record by record.
    leaves,
    /// Leaves that differed when this node opened a session, and that were verified without a scan.
    leaves_caught_up,
    /// Compared leaves whose records were the same on both sides.
    leaves_agreed,
    /// Leaves that could not be compared.
    leaves_unresolved,
    /// Leaves, or parts of leaves, that this node split because they had too many records or differences.
    leaves_split,
    /// Leaves whose scan this node postponed, because they keep changing and the last scan was expensive.
    /// Their sessions count as failed.
    leaves_postponed,
    /// Records sent.
    records_sent,
    /// Bytes of the messages that carry records, or list what a member already has: the traffic of
    /// transfers and repairs.
    record_bytes_sent,
    /// Received pieces of records that were stored or found obsolete, and drops of collected
    /// versions.
    pieces_stored,
    /// Received pieces of records that could not be stored, and drops that failed.
    pieces_refused,
    /// Versions dropped because another member had collected them.
    versions_dropped,
    /// Messages that fit no session, broke a rule or were duplicates.
    messages_ignored,
}
