//! The commands of Redis that the listener refuses, each with the reason.

use bytes::Bytes;
use dynamo_service::problem::ProblemKind;

use crate::error::Error;

/// What a Redis without a cluster says. Clients probe with these commands and compare the text.
const CLUSTER: &str = "cluster readonly readwrite asking";

const SEVERAL_KEYS: &str = "several keys cannot change atomically, because they live on different nodes; change one key at a time";

/// Each reason with its commands. `docs/use/redis.md` lists them too, and a test compares the two.
pub(super) const REFUSED: &[(&str, &str)] = &[
    (
        "Dynamo has no lists; use a queue server",
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx \
         lrange lrem lset ltrim rpop rpoplpush rpush rpushx",
    ),
    (
        "Dynamo has no streams; use a queue server",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup \
         xrevrange xsetid xtrim",
    ),
    (
        "Dynamo has no priority queues; use a queue server",
        "bzmpop bzpopmax bzpopmin zmpop zpopmax zpopmin",
    ),
    (
        "no node sees every write and every subscriber; use a message broker",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe monitor client|tracking client|caching",
    ),
    (
        SEVERAL_KEYS,
        "copy move sdiffstore sinterstore smove sunionstore swapdb zdiffstore zinterstore \
         zrangestore zunionstore",
    ),
    (
        "Dynamo has no bitmaps, HyperLogLogs, places or Lua functions",
        "bitcount bitfield bitfield_ro bitop bitpos getbit setbit pfadd pfcount pfmerge geoadd \
         geodist geohash geopos georadius georadiusbymember geosearch geosearchstore fcall fcall_ro \
         function georadius_ro georadiusbymember_ro pfdebug pfselftest",
    ),
    (
        "this is Dynamo, which has no primary; manage it with the `dynamo` command",
        "acl bgrewriteaof bgsave client|kill client|list client|pause config|rewrite config|set \
         debug dump failover lastsave migrate module psync replicaof restore save shutdown slaveof \
         sync wait client|unpause replconf restore-asking",
    ),
    (
        "Dynamo keeps values on disk, without the encodings, access statistics and allocator of \
         Redis; use MEMORY USAGE or INFO",
        "object memory|doctor memory|malloc-stats memory|purge memory|stats",
    ),
    (
        "Dynamo has no latency monitor, and its counters only grow; use SLOWLOG or the metrics",
        "config|resetstat latency",
    ),
    (
        "Dynamo has no descriptions of commands; use COMMAND LIST",
        "command|getkeys command|getkeysandflags command|info",
    ),
    (
        "no command blocks, and each gets its reply, which alone shows that a write has succeeded; \
         use a pipeline",
        "client|reply client|unblock",
    ),
    (
        "a script runs at the home of its key and cannot pause; debug it on a Redis server",
        "script|debug",
    ),
];

/// The error for a command that Redis has, if the listener refuses it on purpose.
pub(super) fn refusal(name: &str) -> Option<Error> {
    let is_among = |names: &str| names.split_whitespace().any(|refused| refused == name);
    if is_among(CLUSTER) {
        return Some(Error::mistake("This instance has cluster support disabled"));
    }
    let (reason, _) = REFUSED.iter().find(|(_, names)| is_among(names))?;
    Some(refuse(&format!("'{name}'"), reason))
}

/// The same name, if the listener refuses its command on purpose.
pub(super) fn name(name: &str) -> Option<&'static str> {
    let lists = REFUSED.iter().map(|(_, names)| *names).chain([CLUSTER]);
    lists.flat_map(str::split_whitespace).find(|refused| *refused == name)
}

/// The error for a command that works, but not with these arguments. Like any refusal, it comes before the
/// command is queued, and so makes its transaction fail as a whole.
pub(super) fn refusal_of_form(name: &str, words: &[Bytes]) -> Option<Error> {
    let has =
        |option: &str| words[2..].iter().any(|one| one.eq_ignore_ascii_case(option.as_bytes()));
    match name {
        "msetnx" if words.len() > 3 && !words.len().is_multiple_of(2) => {
            Some(refuse("'msetnx' with several keys", SEVERAL_KEYS))
        }
        "sort" if has("store") => Some(refuse("'sort' with STORE", SEVERAL_KEYS)),
        "sort" | "sort_ro" if has("by") || has("get") => Some(refuse(
            &format!("'{name}' with BY or GET"),
            "the other keys live on different nodes; read them with MGET",
        )),
        _ => None,
    }
}

fn refuse(what: &str, reason: &str) -> Error {
    Error::problem(ProblemKind::Unsupported, format!("{what} is refused: {reason}"))
}
