//! The commands of Redis that the listener refuses, each with the reason.

use dynamo_service::problem::ProblemKind;

use crate::error::Error;

/// What a Redis without a cluster says. Clients probe with these commands and compare the text.
const CLUSTER: &str = "cluster readonly readwrite asking";

/// Each reason with its commands. `docs/use/redis.md` lists them too, and a test compares the two.
pub(super) const REFUSED: &[(&str, &str)] = &[
    (
        "lists need a leader that hands each element to one client only; use a queue server",
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx \
         lrange lrem lset ltrim rpop rpoplpush rpush rpushx",
    ),
    (
        "streams need a leader that orders their entries; use a queue server",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup \
         xrevrange xsetid xtrim",
    ),
    (
        "a priority queue needs a leader that hands each member to one client only; use a queue \
         server",
        "bzmpop bzpopmax bzpopmin zmpop zpopmax zpopmin",
    ),
    (
        "messages and notifications need a leader that sees every write and subscriber; use a \
         message broker",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe monitor client|tracking client|caching",
    ),
    (
        "without a leader, several keys cannot change atomically; change one key at a time",
        "copy move msetnx sdiffstore sinterstore smove sunionstore swapdb zdiffstore zinterstore \
         zrangestore zunionstore",
    ),
    (
        "Dynamo has no bitmaps, HyperLogLogs, places or Lua functions",
        "bitcount bitfield bitfield_ro bitop bitpos getbit setbit pfadd pfcount pfmerge geoadd \
         geodist geohash geopos georadius georadiusbymember geosearch geosearchstore fcall fcall_ro \
         function",
    ),
    (
        "this is Dynamo, which has no primary; manage it with the `dynamo` command",
        "acl bgrewriteaof bgsave client|kill client|list client|pause config|rewrite config|set \
         debug dump failover lastsave migrate module psync replicaof restore save shutdown slaveof \
         slowlog sync wait",
    ),
];

/// The error for a command that Redis has, if the listener refuses it on purpose.
pub(super) fn refusal(name: &str) -> Option<Error> {
    let is_among = |names: &str| names.split_whitespace().any(|refused| refused == name);
    if is_among(CLUSTER) {
        return Some(Error::mistake("This instance has cluster support disabled"));
    }
    let (reason, _) = REFUSED.iter().find(|(_, names)| is_among(names))?;
    Some(Error::problem(ProblemKind::Unsupported, format!("'{name}' is refused: {reason}")))
}
