# The settings that all nodes share. cassandra.rs appends each node's addresses.
cluster_name: bench
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: SimpleSnitch
num_tokens: 16
# The cluster is empty, so all nodes can start concurrently.
auto_bootstrap: false
# The default provider is not a dependency of cassandra-all, and the benchmark does not enable TLS.
crypto_provider:
  - class_name: org.apache.cassandra.security.JREProvider

# Like Dynamo, a replica acknowledges a write only after syncing it.
commitlog_sync: batch

# The storage settings that Cassandra 5 recommends for new clusters in cassandra_latest.yaml.
storage_compatibility_mode: NONE
commitlog_disk_access_mode: auto
memtable: {configurations: {default: {class_name: TrieMemtable}}}
memtable_allocation_type: offheap_objects
sstable: {selected_format: bti}
uuid_sstable_identifiers_enabled: true
column_index_size: 4KiB
key_cache_size: 0MiB
trickle_fsync: true
concurrent_compactors: 8
default_compaction:
  class_name: UnifiedCompactionStrategy
  parameters: {scaling_parameters: T4, max_sstables_to_compact: 64}

# As by default, Cassandra leaves the caching of its files to the operating system.
row_cache_size: 0MiB
file_cache_enabled: false

# These settings shorten the recovery after a pause: hints reach their files sooner, and are delivered faster.
hints_flush_period: 1s
hinted_handoff_throttle: 100MiB
