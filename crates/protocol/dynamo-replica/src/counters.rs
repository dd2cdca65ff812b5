//! The counters that a node exports as metrics.

dynamo_types::counters! {
    /// Counts since the start of the process. The metric of a counter is named `dynamo_`, the
    /// field's name, `_total`.
    pub struct Counters;

    /// Gets that this node coordinated.
    gets_coordinated,
    /// Puts and deletes that this node coordinated.
    puts_coordinated,
    /// Puts handed to a replica.
    puts_forwarded,
    /// Updates of typed values that this node coordinated. They count as puts too.
    updates_coordinated,
    /// The commands in those updates.
    update_commands,
    /// Listings that this node coordinated.
    lists_coordinated,
    /// Pages of queries that this node coordinated. They count as listings too.
    queries_coordinated,
    /// Explanations that this node coordinated, of what each replica of an object holds.
    explanations_coordinated,
    /// Gets that were answered from equal cached rows, without a merge.
    gets_from_equal_rows,
    /// Forwarded updates that asked no replica, because their entry node's answer equalled this node's.
    updates_with_entry_answer,
    /// Gets whose replicas held different versions.
    gets_that_differed,
    /// Gets that were answered with several siblings.
    gets_with_siblings,
    /// Gets that too few nodes answered.
    gets_failed,
    /// Puts that reached their quorum.
    puts_stored,
    /// Puts that failed for certain.
    puts_failed,
    /// Puts whose outcome is unknown.
    puts_unknown,
    /// Gets that were answered by a local quorum.
    gets_local,
    /// Puts that were acknowledged by a local quorum.
    puts_local,
    /// Gets that were answered below their quorum, as `degraded: serve` allows.
    gets_degraded,
    /// Puts that were acknowledged below their quorum, as `degraded: serve` allows.
    puts_degraded,
    /// Requests refused before any work because too many were in progress.
    requests_refused_overload,
    /// Requests that arrived before this process had tried its peers.
    requests_held_at_start,
    /// Those of them that could not wait for that, and were refused.
    requests_refused_at_start,
    /// Puts with an unknown outcome because their bucket's expiry or reconciliation had changed.
    puts_outdated,
    /// Requests refused because they are invalid.
    requests_refused_invalid,
    /// Contexts that were garbled, foreign or for another key.
    contexts_refused,
    /// Retries whose version an earlier attempt had made.
    retries_recognised,
    /// Updates that this node took over, after the replicas had cancelled a silent coordinator's attempt.
    attempts_cancelled,
    /// Puts and deletes that this node made although an earlier attempt may have made a version too.
    puts_in_doubt,
    /// Versions that this replica replaced because a twin of theirs was replaced.
    twins_replaced,
    /// Steps of commands that ran on the state machine's thread.
    work_steps,
    /// Requests whose commands ran on the thread for long work.
    long_work_runs,
    /// Results of long work that were computed again, because their key or its partition had changed.
    long_work_discarded,
    /// Updates that this node has asked for, to merge the versions of a large collection.
    merges_requested,
    /// Updates that this node has asked for by itself, and that have failed.
    own_updates_failed,
    /// Additional replicas asked because a get took longer than usual.
    hedges_sent,
    /// Hedges that gets asked for and the hedge budget refused.
    hedges_refused,
    /// Repair messages sent after a get.
    read_repairs_sent,
    /// Writes from other nodes that were stored here, or found obsolete.
    replica_writes,
    /// Hints that this node stored for other nodes.
    hints_kept,
    /// Hints refused because their space was full.
    hints_refused,
    /// Hints that the intended replica has stored.
    hints_delivered,
    /// Fallbacks asked to stand in for replicas that did not answer.
    stand_ins_asked,
    /// Copies of partitions on this node that became incomplete.
    partitions_incomplete,
    /// How often this node's disk was older than what the node had reported.
    rollbacks_noticed,
    /// Clock reports that arrived after a later one of the same member, and were ignored.
    reports_overtaken,
    /// Rows that the scrub has read.
    rows_scrubbed,
    /// Versions of the scrub's pages that were compared with those of another replica.
    versions_compared,
    /// Keys of which another replica was found to hold another value under the same dot.
    divergent_keys_found,
    /// Records that a build has added to the index of names.
    rows_indexed,
    /// How often the index of names lacked a record or was damaged, and so was built again.
    index_rebuilds,
    /// Keys that the builds of secondary indexes have visited.
    secondary_index_keys_built,
    /// How often a secondary index lacked a row or may have been damaged, and so was built again.
    secondary_index_rebuilds,
    /// Stored values that a secondary index left out, because they or their arrays are too large.
    values_not_indexed,
    /// Leaves of hash trees that did not match their rows and were corrected.
    leaves_corrected,
    /// Deleted or expired records that were garbage-collected.
    records_collected,
    /// How often the oldest settled point of this node's partitions has advanced.
    settled_advances,
    /// Renewals that reached their quorum, with this node as their coordinator.
    renewals_stored,
    /// Contexts that were reduced to the necessary dots.
    contexts_cut,
    /// Versions left out of a get because a replica had garbage-collected them.
    versions_left_out,
    /// Versions that arrived after something had replaced them.
    versions_obsolete,
    /// Versions that are missing here although the clock includes them and nothing replaced them.
    versions_lost,
    /// Records that gets and puts found in the cache of records, and so did not read from the database.
    record_cache_hits,
    /// Versions of large collections that this node sent to their holders as patches.
    patches_sent,
    /// Patches that this node refused, because the version before them was not in its memory.
    patches_refused,
    /// Rows whose checksum was wrong.
    rows_damaged,
    /// Rows that could not be read from disk.
    loads_failed,
    /// Stores refused because the disk or the write queue was full.
    stores_refused,
    /// Stores with an unknown outcome. After the first, the node accepts no more writes.
    stores_failed,
    /// Rows of the `meta` column that could not be read at the start.
    meta_rows_damaged,
    /// Clock checkpoints written.
    checkpoints,
    /// Invalid messages from other nodes, and results of the disk that nothing waited for.
    messages_refused,
    /// Connections of members that broke.
    peers_lost,
    /// Changes to what this node knows of the members.
    members_changed,
    /// Damaged or impossible messages about members, ignored as a whole.
    gossip_refused,
    /// Datagrams from members that were damaged or impossible.
    datagrams_refused,
    /// Datagrams that were ignored because their sender is not yet, or no longer, a known member.
    datagrams_from_non_members,
    /// Members that were judged down.
    members_judged_down,
    /// How often the other members judged this node down while it ran.
    called_down,
    /// Requests that were sent again or restarted because their partition had a newer
    /// configuration.
    requests_stale,
    /// Changes of partition configurations that this node learned of.
    registers_changed,
    /// Transfers that this node began to drive.
    moves_begun,
    /// Transfers that this node drove to their end.
    moves_ended,
    /// Transfers that could not be proposed.
    moves_refused,
    /// Target layouts that this node computed again because they used nodes that are leaving.
    plans_renewed,
    /// Partitions whose replica set this node was told to force.
    moves_forced,
    /// Orphaned records that this node offered to their partition's members.
    leftovers_offered,
    /// Copies that this node deleted because it no longer holds their partition.
    copies_wiped,
    /// Requests of this node's clients for keys of linearizable buckets.
    linearizable_requests,
    /// Writes that this node refused as their home, because their condition did not hold.
    conditions_failed,
    /// Rounds of votes that this node began as a home.
    ledger_rounds,
    /// How often a vote or a publication lacked its majority, and was repeated or given up.
    ledger_rounds_failed,
    /// How often this node began to take over the linearizable requests of a partition.
    ledger_takeovers,
    /// Rounds that this node lost to another home.
    ledger_ballots_outbid,
    /// Keys that this node, as their home, had to read from a majority instead of its own copy.
    ledger_quorum_reads,
    /// Mentions of changed keys that this node has added to its logs.
    feed_entries_logged,
    /// How often one of these logs broke, so that all cursors count it as lost.
    feed_logs_broken,
    /// Pages of feeds that this node coordinated.
    feed_pages,
    /// Followers that this node told that changes may be missing.
    feed_cursors_lost,
    /// How often this node began to suspect a connected member because its probes were late.
    peers_suspected,
    /// How often this node began to report its disk as much slower than the other members' disks.
    own_disk_judged_slow,
}
