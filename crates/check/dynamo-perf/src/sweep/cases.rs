//! The most expensive form of every request.
//!
//! Gets and puts also go to a value of 60 KiB, which is just too small to count in the budgets by
//! itself. `DEL` of different keys runs last, because its dead records would make later listings take
//! minutes.

use bytes::Bytes;
use dynamo_messages::datatypes::{Command, Kind, Script};
use dynamo_messages::feed::FeedRequest;
use dynamo_messages::index::{Index, QueryRequest, Search};
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_messages::{
    ClusterChange, Commit, CommitOperation, Mutation, Options, Precondition, Request, Snapshot,
    Update,
};
use dynamo_types::{BucketSettings, Expiry, Profile, Replication, RequestId};
use dynamo_versioning::Content;

use super::options::Way;
use super::stage::Target;

/// The kind of value that a case works on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Value {
    /// A plain object with the most bytes of siblings.
    Object,
    /// A plain object that is just too small for the budgets of requests and replies.
    SmallObject,
    /// A string of that size.
    SmallString,
    String,
    Set,
    /// Its fields are counters.
    Hash,
    SortedSet,
    /// A bucket with many short keys.
    ManyKeys,
    /// A group whose 32 keys fill a snapshot.
    Group,
    /// A group whose 32 keys all have the largest value. A leader must read them to refuse a snapshot.
    LargeGroup,
    /// The largest JSON value under the most indexes, with the longest array in each.
    Indexed,
}

impl Value {
    pub(super) fn is_small(self) -> bool {
        matches!(self, Self::SmallObject | Self::SmallString)
    }

    pub(super) fn is_group(self) -> bool {
        matches!(self, Self::Group | Self::LargeGroup)
    }
}

/// One request. `name` is that of its command, route or native operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) value: Option<Value>,
    pub(super) form: Form,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Form {
    /// The words behind the command's name. `load::words` explains those in capitals.
    Redis(&'static str),
    /// The method and the target, and then the body. `load::http_request` explains the capitals.
    Http(&'static str, &'static str),
    Native(fn(&Target, RequestId) -> Request),
}

/// What a case leaves behind, besides its own value. The cases run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aftermath {
    None,
    /// The values of other cases are gone.
    EmptyBucket,
    /// A hundred listings of that bucket would take minutes.
    DeletedKeys,
}

impl Case {
    pub(super) fn aftermath(&self) -> Aftermath {
        match (self.name, self.form) {
            ("flushdb" | "flushall" | "delete_bucket" | "DeleteKeys", _) => Aftermath::EmptyBucket,
            ("del", Form::Redis("NAMES")) => Aftermath::DeletedKeys,
            _ => Aftermath::None,
        }
    }

    /// Whether the case reads a feed, and so needs [`Target::cursor`].
    pub(super) fn follows(&self) -> bool {
        matches!(self.name, "list_changes" | "Changes")
    }

    pub(super) fn can_go(&self, way: Way) -> bool {
        match (way, self.form) {
            (Way::Alone | Way::Pipeline | Way::Crowd, _) => true,
            (Way::Transaction, Form::Redis(_)) => true,
            (Way::Script, Form::Redis(words)) => !words.contains("OTHER"),
            (Way::Keys | Way::CrowdWithKeys, Form::Redis(words)) => {
                words.split(' ').any(|word| matches!(word, "KEYS" | "NAMES" | "ENTRIES"))
            }
            (_, Form::Http(..) | Form::Native(_)) => false,
        }
    }
}

const TYPED: &[Value] = &[Value::String, Value::Set, Value::Hash, Value::SortedSet];
const ANY: &[Value] = &[Value::Object, Value::String, Value::Set, Value::Hash, Value::SortedSet];
const OBJECT: &[Value] = &[Value::Object];
const SMALL_OBJECT: &[Value] = &[Value::SmallObject];
const STRING: &[Value] = &[Value::String];
const SET: &[Value] = &[Value::Set];
const HASH: &[Value] = &[Value::Hash];
const SORTED_SET: &[Value] = &[Value::SortedSet];
const LISTED: &[Value] = &[Value::Set, Value::ManyKeys];
const GROUPS: &[Value] = &[Value::Group, Value::LargeGroup];
const INDEXED: &[Value] = &[Value::Indexed];
const NONE: &[Value] = &[];

/// The values, the names of the commands, and the words that they all take.
#[rustfmt::skip]
const REDIS: &[(&[Value], &str, &str)] = &[
    (STRING, "get getdel strlen incr decr", "KEY"),
    (&[Value::SmallString], "get", "KEY"),
    (&[Value::SmallString], "getset", "KEY VALUE"),
    (STRING, "getex", "KEY ex 1000"),
    (STRING, "getrange substr", "KEY 0 -1"),
    (STRING, "getset setnx append", "KEY VALUE"),
    (TYPED, "set", "KEY VALUE"),
    (STRING, "setex psetex", "KEY 1000000 VALUE"),
    (STRING, "setrange", "KEY 0 VALUE"),
    (STRING, "incrby decrby incrbyfloat", "KEY 1"),
    (STRING, "mget", "KEYS"),
    (STRING, "mset", "ENTRIES"),
    (STRING, "msetnx", "KEY VALUE"),
    (STRING, "lcs", "KEY KEY"),

    (TYPED, "del exists", "KEYS"),
    (STRING, "del exists", "NAMES"),
    (HASH, "unlink touch", "KEYS"),
    (TYPED, "type memory|usage ttl persist", "KEY"),
    (HASH, "pttl expiretime pexpiretime", "KEY"),
    (TYPED, "expire", "KEY 1000"),
    (HASH, "pexpire expireat pexpireat", "KEY 1"),
    (TYPED, "rename", "KEY OTHER"),
    (HASH, "renamenx", "KEY OTHER"),
    (&[Value::Set, Value::SortedSet], "sort sort_ro", "KEY alpha"),
    (LISTED, "scan", "0 count 1000"),
    (LISTED, "keys", "*"),
    (SET, "dbsize randomkey flushdb flushall", ""),

    (HASH, "hset hmset", "KEY FIELDS"),
    (HASH, "hsetnx hincrby hincrbyfloat", "KEY 000 1"),
    (HASH, "hdel hmget", "KEY MEMBERS"),
    (HASH, "hget hexists hstrlen", "KEY 000"),
    (HASH, "hgetall hlen hkeys hvals", "KEY"),
    (HASH, "hrandfield", "KEY -400000/SHRINK withvalues"),
    (HASH, "hscan", "KEY 0 match *0*"),

    (SET, "sadd srem smismember", "KEY MEMBERS"),
    (SET, "spop", "KEY 1000000"),
    (SET, "smembers scard", "KEY"),
    (SET, "sismember", "KEY 000"),
    (SET, "srandmember", "KEY -1000000/SHRINK"),
    (SET, "sscan", "KEY 0"),
    (SET, "sunion sinter sdiff", "KEYS"),
    (SET, "sintercard", "COUNT KEYS"),

    (SORTED_SET, "zadd", "KEY SCORES"),
    (SORTED_SET, "zincrby", "KEY 1 000"),
    (SORTED_SET, "zrem zmscore", "KEY MEMBERS"),
    (SORTED_SET, "zremrangebyscore zcount", "KEY -inf +inf"),
    (SORTED_SET, "zremrangebyrank", "KEY 0 -1"),
    (SORTED_SET, "zremrangebylex zlexcount zrangebylex", "KEY - +"),
    (SORTED_SET, "zrevrangebylex", "KEY + -"),
    (SORTED_SET, "zscore zrank zrevrank", "KEY 000"),
    (SORTED_SET, "zcard", "KEY"),
    (SORTED_SET, "zrange zrevrange", "KEY 0 -1 withscores"),
    (SORTED_SET, "zrangebyscore", "KEY -inf +inf withscores"),
    (SORTED_SET, "zrevrangebyscore", "KEY +inf -inf withscores"),
    (SORTED_SET, "zrandmember", "KEY -60000/SHRINK withscores"),
    (SORTED_SET, "zscan", "KEY 0"),
    (SORTED_SET, "zunion zinter zdiff zintercard", "COUNT KEYS"),

    (TYPED, "watch", "KEY"),
    (SET, "eval eval_ro", "return(redis.call('smembers',KEYS[1])) 1 KEY"),
    (NONE, "eval", "repeat(tostring)(1)until(false) 0"),
    (NONE, "eval", "SCRIPT 0"),
    (NONE, "script|load", "SCRIPT"),
    (SET, "evalsha evalsha_ro", "0000000000000000000000000000000000000000 1 KEY"),
    (NONE, "script|load script|exists echo ping config|get client|setname auth", "VALUE"),
    (NONE, "client|setinfo", "lib-name VALUE"),
    (NONE, "client|no-evict", "on"),
    (NONE, "select", "1"),
    (NONE, "multi exec discard unwatch hello quit reset info role lolwut time", ""),
    (NONE, "script|flush script|kill script|help memory|help config|help", ""),
    (NONE, "slowlog|get", "-1"),
    (NONE, "slowlog|len slowlog|reset slowlog|help", ""),
    (NONE, "client|id client|getname client|info client|getredir client|trackinginfo client|help", ""),
    (NONE, "command command|docs command|count command|list command|help", ""),
];

/// The values, the route's name in the OpenAPI description, its request line, and its body.
#[rustfmt::skip]
const HTTP: &[(&[Value], &str, &str, &str)] = &[
    (ANY, "get_object", "GET /v1/kv/BUCKET/KEY", ""),
    (SMALL_OBJECT, "get_object", "GET /v1/kv/BUCKET/KEY", ""),
    (&[Value::Object, Value::SmallObject], "put_object", "PUT /v1/kv/BUCKET/KEY", "VALUE"),
    (ANY, "renew_object", "PATCH /v1/kv/BUCKET/KEY?expiry_ms=1000000", ""),
    (ANY, "delete_object", "DELETE /v1/kv/BUCKET/KEY", ""),
    (SET, "update_value", "POST /v1/kv/BUCKET/KEY", r#"{"commands":[{"op":"add-members","members":[MEMBERS]},{"op":"read"}]}"#),
    (SORTED_SET, "update_value", "POST /v1/kv/BUCKET/KEY", r#"{"commands":[{"op":"range"},{"op":"range"},{"op":"range"}]}"#),
    (ANY, "explain_key", "GET /v1/explain/BUCKET/KEY", ""),
    (ANY, "list_keys", "GET /v1/kv/BUCKET", ""),
    (&[Value::ManyKeys], "list_keys", "GET /v1/kv/BUCKET", ""),
    (ANY, "list_keys", "GET /v1/kv/BUCKET?order=asc&from=KEY&values=true", ""),
    (&[Value::ManyKeys], "list_keys", "GET /v1/kv/BUCKET?order=desc&limit=1000&values=true", ""),
    (ANY, "get_objects", "POST /v1/get/BUCKET", "KEYS"),
    (SMALL_OBJECT, "get_objects", "POST /v1/get/BUCKET", "KEYS"),
    (&[Value::Object, Value::SmallObject], "get_objects", "POST /v1/get/BUCKET", "LATE_KEYS"),
    (NONE, "write_objects", "POST /v1/write/batches", "SMALL_PUTS"),
    (NONE, "write_objects", "POST /v1/write/batches", "LARGE_PUTS"),
    (GROUPS, "get_objects", "POST /v1/get/BUCKET?snapshot=true", "GROUP_KEYS"),
    (&[Value::Group], "commit_objects", "POST /v1/commit/BUCKET", "GROUP_PUTS"),
    (&[Value::LargeGroup], "commit_objects", "POST /v1/commit/BUCKET", "GROUP_CHECKS"),
    (&[Value::ManyKeys], "list_changes", "GET /v1/changes/BUCKET?cursor=CURSOR&limit=1000", ""),
    (&[Value::ManyKeys], "list_changes", "GET /v1/changes/BUCKET?cursor=CURSOR&key=none&wait_ms=1", ""),
    (HASH, "delete_bucket", "DELETE /v1/buckets/BUCKET", ""),
    (HASH, "list_buckets", "GET /v1/buckets", ""),
    (INDEXED, "put_object", "PUT /v1/kv/BUCKET/KEY", "VALUE"),
    (INDEXED, "query_index", "POST /v1/query/BUCKET/0", r#"{"limit":1000}"#),
    (INDEXED, "check_index", "GET /v1/buckets/BUCKET/indexes/0", ""),
    (NONE, "list_indexes", "GET /v1/buckets/other/indexes", ""),
    (NONE, "create_index", "PUT /v1/buckets/other/indexes/i", r#"{"fields":["a"]}"#),
    (NONE, "drop_index", "DELETE /v1/buckets/other/indexes/i", ""),
    (NONE, "get_bucket", "GET /v1/buckets/other", ""),
    (NONE, "put_bucket", "PUT /v1/buckets/other", "{}"),
    (NONE, "get_measurements", "GET /v1/buckets/other/measurements", ""),
    (NONE, "plan_change", "POST /v1/cluster/plan", r#"{"changes":[{"reweight":{"node":"node-1","weight":2}}]}"#),
    (NONE, "commit_change", "POST /v1/cluster/commit", r#"{"changes":[{"reweight":{"node":"node-1","weight":2}}],"plan":"00000000000000000000000000000000"}"#),
    (NONE, "cancel_transfers", "POST /v1/cluster/cancel", ""),
    (NONE, "force_change", "POST /v1/cluster/force", r#"{"given_up":[]}"#),
    (NONE, "revoke_certificate", "POST /v1/cluster/revocations", "CERTIFICATE"),
    (NONE, "list_revocations", "GET /v1/cluster/revocations", ""),
    (NONE, "list_transfers", "GET /v1/transfers", ""),
    (NONE, "get_cluster", "GET /v1/cluster", ""),
    (NONE, "get_ring", "GET /v1/ring", ""),
    (NONE, "get_activity", "GET /v1/activity", ""),
    (NONE, "get_overview", "GET /v1/overview", ""),
    (NONE, "get_metrics", "GET /metrics", ""),
    (NONE, "get_liveness", "GET /healthz", ""),
    (NONE, "get_readiness", "GET /readyz", ""),
    (NONE, "get_description", "GET /v1/openapi.json", ""),
    (NONE, "get_page", "GET /", ""),
    (NONE, "sign_in", "POST /sign-in", "VALUE"),
    (NONE, "sign_in", "POST /sign-in", "token=unknown"),
    (NONE, "sign_out", "POST /sign-out", ""),
];

type Make = fn(&Target, RequestId) -> Request;

/// The values, the operation's name in the table of permissions, and its request.
#[rustfmt::skip]
const NATIVE: &[(&[Value], &str, Make)] = &[
    (&[Value::Object, Value::SmallObject], "Get", |to, _| Request::Get { name: to.name.clone(), options: Options::default() }),
    (&[Value::Object, Value::SmallObject], "Mutate", |to, id| {
        let content = Content::Value { bytes: to.value.clone(), content_type: Bytes::new() };
        Request::Mutate(Mutation::new(to.name.clone(), content, id))
    }),
    (OBJECT, "Renew", |to, _| Request::Renew { name: to.name.clone(), expiry: Expiry::Never, options: Options::default() }),
    (TYPED, "Update (reading)", |to, id| update(to, id, vec![Command::Read])),
    (SET, "Update (reading)", |to, id| update(to, id, vec![Command::Contains { kind: Kind::Set, members: to.members.clone() }])),
    (TYPED, "Update", |to, id| update(to, id, vec![Command::expire(Expiry::Never), Command::Read])),
    (HASH, "Update", |to, id| update(to, id, vec![Command::Delete; 100])),
    (SET, "Update (script)", |to, id| update(to, id, vec![Command::Script(Box::new(Script::new(to.value.clone())))])),
    (GROUPS, "Snapshot", |to, _| Request::Snapshot(Snapshot::new(to.group().collect()))),
    (&[Value::Group], "Commit", |to, id| commit(to, id, Some(Content::Value { bytes: to.committed_value(), content_type: Bytes::new() }))),
    (&[Value::LargeGroup], "Commit", |to, id| commit(to, id, None)),
    (ANY, "Explain", |to, _| Request::Explain { name: to.name.clone(), timeout_ms: None }),
    (OBJECT, "List", |to, _| Request::List { bucket: to.name.bucket.clone(), after: None, prefix: Bytes::new(), limit: 1000, options: Options::default() }),
    (LISTED, "ListFrom", |to, _| Request::ListFrom { bucket: to.name.bucket.clone(), after: None, prefix: Bytes::new(), limit: 1000, options: Options::default() }),
    (&[Value::Object, Value::ManyKeys], "ListRange", |to, _| Request::ListRange(RangeRequest::new(to.name.bucket.clone(), KeyRange::new(Order::Descending), 1000))),
    (&[Value::Object, Value::Set, Value::ManyKeys], "ListObjects", |to, _| Request::ListObjects { bucket: to.name.bucket.clone(), after: None, prefix: Bytes::new(), limit: 1000, options: Options::default() }),
    (&[Value::ManyKeys], "Changes", |to, _| Request::Changes(FeedRequest::new(to.name.bucket.clone(), to.cursor.clone()))),
    (HASH, "BucketSizes", |_, _| Request::BucketSizes { after: None, options: Options::default() }),
    (HASH, "DeleteKeys", |to, _| Request::DeleteKeys { bucket: to.name.bucket.clone(), after: None, options: Options::default() }),
    (INDEXED, "Query", |to, _| Request::Query(QueryRequest::new(to.name.bucket.clone(), Search::new("0".into(), all_terms()), 1000))),
    (NONE, "ListIndexes", |_, _| Request::ListIndexes { bucket: None }),
    (NONE, "PutIndex", |to, _| Request::PutIndex(Index::new(to.name.bucket.clone(), "i".into(), vec!["a".into()]))),
    (NONE, "DropIndex", |to, _| Request::DropIndex { bucket: to.name.bucket.clone(), name: "i".into() }),
    (NONE, "GetBucket", |to, _| Request::GetBucket { bucket: to.name.bucket.clone() }),
    (NONE, "PutBucket", |to, _| Request::PutBucket { bucket: to.name.bucket.clone(), settings: settings() }),
    (NONE, "RemoveBucket", |to, _| Request::RemoveBucket { bucket: to.name.bucket.clone() }),
    (NONE, "Measurements", |to, _| Request::Measurements { bucket: to.name.bucket.clone() }),
    (NONE, "ListBuckets", |_, _| Request::ListBuckets),
    (NONE, "Overview", |_, _| Request::Overview),
    (NONE, "Activity", |_, _| Request::Activity),
    (NONE, "Time", |_, _| Request::Time),
    (NONE, "Cluster", |_, _| Request::Cluster),
    (NONE, "Ring", |_, _| Request::Ring),
    (NONE, "Transfers", |_, _| Request::Transfers),
    (NONE, "PlanChange", |_, _| Request::PlanChange { changes: reweight() }),
    (NONE, "CommitChange", |_, _| Request::CommitChange { changes: reweight(), plan: 0 }),
    (NONE, "CancelMoves", |_, _| Request::CancelMoves),
    (NONE, "ForceMoves", |_, _| Request::ForceMoves { given_up: Vec::new(), commit: false }),
    (NONE, "Revocations", |_, _| Request::Revocations),
    (NONE, "Revoke", |_, _| Request::Revoke { key: [7; 32], holder: "nobody".into() }),
];

fn update(to: &Target, id: RequestId, commands: Vec<Command>) -> Request {
    Request::Update(Update::new(to.name.clone(), commands, id))
}

/// Writes the content to all keys of the group, or else checks them.
fn commit(to: &Target, id: RequestId, content: Option<Content>) -> Request {
    let operation = |name| {
        let mut operation = CommitOperation::new(name, content.clone());
        operation.condition = Some(Precondition::Present);
        operation
    };
    Request::Commit(Commit::new(to.group().map(operation).collect(), id))
}

fn all_terms() -> Bytes {
    dynamo_terms::Query::default().encode().expect("a query without conditions is valid").into()
}

fn settings() -> BucketSettings {
    BucketSettings::of_profile(
        Profile::default(),
        Replication::new(1).expect("one replica is allowed"),
    )
}

/// A change that any cluster can plan. Its commits name another plan, and so change nothing.
fn reweight() -> Vec<ClusterChange> {
    vec![ClusterChange::Reweight { node: "node-1".into(), weight: 2 }]
}

/// One case for each request and each of its values.
pub(super) fn all() -> Vec<Case> {
    let redis = REDIS.iter().flat_map(|&(values, names, words)| {
        names.split(' ').map(move |name| (values, name, Form::Redis(words)))
    });
    let http =
        HTTP.iter().map(|&(values, name, line, body)| (values, name, Form::Http(line, body)));
    let native = NATIVE.iter().map(|&(values, name, make)| (values, name, Form::Native(make)));
    let cases = redis.chain(http).chain(native).flat_map(|(values, name, form)| {
        let values = values.iter().copied().map(Some).chain(values.is_empty().then_some(None));
        values.map(move |value| Case { name, value, form })
    });
    cases.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use dynamo_service::permissions::Operation;

    use super::*;

    #[test]
    fn every_native_request_has_a_case_of_its_name() {
        let target = Target::new(dynamo_chaos::calls::object("b", "k"), 1 << 10, 1);
        for (_, name, make) in NATIVE {
            assert_eq!(Operation::of(&make(&target, RequestId(1))).name, *name);
        }
        let names: BTreeSet<&str> = NATIVE.iter().map(|(_, name, _)| *name).collect();
        assert_eq!(names, Operation::ALL.iter().map(|operation| operation.name).collect());
    }
}
