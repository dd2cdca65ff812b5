//! The list of all commands. `docs/use/redis.md` describes each, and a test compares the two.

use dynamo_datatypes::Kind::{Hash, Set, SortedSet};
use dynamo_datatypes::Presence::Absent;

use super::Class::{Connection, Control, Flush, Handshake, List, Read, Write};
use super::expiry::{self, Time};
use super::scripts::Access;
use super::sets::{self, Operator};
use super::sorted_sets::{self, By};
use super::{
    Class, Handler, Planned, Session, Spec, combinations, connection, hashes, help, info, keys,
    lcs, listing, members, multi, scripts, server, slowlog, sort, strings, texts, watch,
};
use crate::arguments::Arguments;
use crate::plan::Plan;
use crate::reply::Reply;

/// A command that needs its connection.
const fn row(
    name: &'static str,
    arity: i8,
    class: Class,
    plan: fn(&mut Session, Arguments) -> Planned,
) -> Spec {
    Spec { name, arity, class, plan: Handler::Session(plan) }
}

/// A command that needs only its arguments, so scripts can call it too.
const fn data(name: &'static str, arity: i8, class: Class, plan: fn(Arguments) -> Planned) -> Spec {
    Spec { name, arity, class, plan: Handler::Data(plan) }
}

/// The commands that make a step for each of their keys.
#[rustfmt::skip]
pub(super) const MANY_KEYS: [&str; 14] = [
    "mget", "mset", "del", "unlink", "exists", "touch",
    "sunion", "sinter", "sdiff", "sintercard", "zunion", "zinter", "zdiff", "zintercard",
];

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    data("get", 2, Read, strings::get),
    data("getdel", 2, Write, strings::getdel),
    data("getex", -2, Write, strings::getex),
    data("getrange", 4, Read, strings::getrange),
    data("substr", 4, Read, strings::getrange),
    data("getset", 3, Write, strings::getset),
    data("mget", -2, Read, strings::mget),
    data("strlen", 2, Read, strings::strlen),
    data("set", -3, Write, strings::set),
    data("setex", 4, Write, |a| strings::setex(a, Time::SECONDS)),
    data("psetex", 4, Write, |a| strings::setex(a, Time::MILLISECONDS)),
    data("setnx", 3, Write, strings::setnx),
    data("mset", -3, Write, strings::mset),
    data("msetnx", -3, Write, strings::msetnx),
    data("append", 3, Write, strings::append),
    data("setrange", 4, Write, strings::setrange),
    data("incr", 2, Write, |a| strings::incr(a, 1)),
    data("decr", 2, Write, |a| strings::incr(a, -1)),
    data("incrby", 3, Write, |a| strings::incrby(a, 1)),
    data("decrby", 3, Write, |a| strings::incrby(a, -1)),
    data("incrbyfloat", 3, Write, strings::incrbyfloat),
    data("lcs", -3, Read, lcs::lcs),

    data("del", -2, Write, keys::del),
    data("unlink", -2, Write, keys::del),
    data("exists", -2, Read, keys::exists),
    data("touch", -2, Read, keys::exists),
    data("type", 2, Read, keys::kind),
    data("sort", -2, Read, sort::sort),
    data("sort_ro", -2, Read, sort::sort),
    data("memory|usage", -3, Read, keys::memory_usage),
    row("memory|help", 2, Connection, help),
    row("rename", 3, Write, |s, a| keys::rename(s, a, None)),
    row("renamenx", 3, Write, |s, a| keys::rename(s, a, Some(Absent))),
    row("scan", -2, List, listing::scan),
    row("keys", 2, List, listing::keys),
    row("dbsize", 1, List, listing::dbsize),
    row("randomkey", 1, List, listing::randomkey),
    row("flushdb", -1, Flush, |s, a| listing::flush(s, a, vec![s.bucket().clone()])),
    row("flushall", -1, Flush, listing::flushall),

    data("expire", -3, Write, |a| expiry::expire(a, Time::SECONDS)),
    data("pexpire", -3, Write, |a| expiry::expire(a, Time::MILLISECONDS)),
    data("expireat", -3, Write, |a| expiry::expire(a, Time::UNIX_SECONDS)),
    data("pexpireat", -3, Write, |a| expiry::expire(a, Time::UNIX_MILLISECONDS)),
    data("persist", 2, Write, expiry::persist),
    data("ttl", 2, Read, |a| expiry::ttl(a, Time::SECONDS)),
    data("pttl", 2, Read, |a| expiry::ttl(a, Time::MILLISECONDS)),
    data("expiretime", 2, Read, |a| expiry::ttl(a, Time::UNIX_SECONDS)),
    data("pexpiretime", 2, Read, |a| expiry::ttl(a, Time::UNIX_MILLISECONDS)),

    data("hset", -4, Write, |a| hashes::hset(a, None)),
    data("hsetnx", 4, Write, |a| hashes::hset(a, Some(Absent))),
    data("hmset", -4, Write, hashes::hmset),
    data("hdel", -3, Write, |a| members::remove(a, Hash)),
    data("hincrby", 4, Write, hashes::hincrby),
    data("hincrbyfloat", 4, Write, hashes::hincrbyfloat),
    data("hget", 3, Read, hashes::hget),
    data("hmget", -3, Read, hashes::hmget),
    data("hgetall", 2, Read, hashes::hgetall),
    data("hexists", 3, Read, |a| members::contains(a, Hash)),
    data("hlen", 2, Read, |a| members::length(a, Hash)),
    data("hstrlen", 3, Read, hashes::hstrlen),
    data("hkeys", 2, Read, hashes::hkeys),
    data("hvals", 2, Read, hashes::hvals),
    data("hrandfield", -2, Read, hashes::hrandfield),
    data("hscan", -3, Read, |a| listing::scan_members(a, Hash)),

    data("sadd", -3, Write, sets::sadd),
    data("srem", -3, Write, |a| members::remove(a, Set)),
    data("spop", -2, Write, sets::spop),
    data("smembers", 2, Read, sets::smembers),
    data("sismember", 3, Read, |a| members::contains(a, Set)),
    data("smismember", -3, Read, sets::smismember),
    data("scard", 2, Read, |a| members::length(a, Set)),
    data("srandmember", -2, Read, sets::srandmember),
    data("sscan", -3, Read, |a| listing::scan_members(a, Set)),
    data("sunion", -2, Read, |a| sets::combine(a, Operator::Union)),
    data("sinter", -2, Read, |a| sets::combine(a, Operator::Intersection)),
    data("sdiff", -2, Read, |a| sets::combine(a, Operator::Difference)),
    data("sintercard", -3, Read, combinations::sintercard),

    data("zadd", -4, Write, |a| sorted_sets::zadd(a, false)),
    data("zincrby", 4, Write, |a| sorted_sets::zadd(a, true)),
    data("zrem", -3, Write, |a| members::remove(a, SortedSet)),
    data("zremrangebyscore", 4, Write, |a| sorted_sets::zremrange(a, By::Score)),
    data("zremrangebyrank", 4, Write, |a| sorted_sets::zremrange(a, By::Rank)),
    data("zremrangebylex", 4, Write, |a| sorted_sets::zremrange(a, By::Member)),
    data("zscore", 3, Read, sorted_sets::zscore),
    data("zmscore", -3, Read, sorted_sets::zmscore),
    data("zcard", 2, Read, |a| members::length(a, SortedSet)),
    data("zcount", 4, Read, |a| sorted_sets::zcount(a, By::Score)),
    data("zlexcount", 4, Read, |a| sorted_sets::zcount(a, By::Member)),
    data("zrank", 3, Read, |a| sorted_sets::zrank(a, false)),
    data("zrevrank", 3, Read, |a| sorted_sets::zrank(a, true)),
    data("zrange", -4, Read, |a| sorted_sets::zrange(a, None, None)),
    data("zrevrange", -4, Read, |a| sorted_sets::zrange(a, Some(By::Rank), Some(true))),
    data("zrangebyscore", -4, Read, |a| sorted_sets::zrange(a, Some(By::Score), Some(false))),
    data("zrevrangebyscore", -4, Read, |a| sorted_sets::zrange(a, Some(By::Score), Some(true))),
    data("zrangebylex", -4, Read, |a| sorted_sets::zrange(a, Some(By::Member), Some(false))),
    data("zrevrangebylex", -4, Read, |a| sorted_sets::zrange(a, Some(By::Member), Some(true))),
    data("zrandmember", -2, Read, sorted_sets::zrandmember),
    data("zscan", -3, Read, |a| listing::scan_members(a, SortedSet)),
    data("zunion", -3, Read, |a| combinations::zcombine(a, Operator::Union)),
    data("zinter", -3, Read, |a| combinations::zcombine(a, Operator::Intersection)),
    data("zdiff", -3, Read, |a| combinations::zcombine(a, Operator::Difference)),
    data("zintercard", -3, Read, combinations::zintercard),

    row("multi", 1, Control, multi::multi),
    row("exec", 1, Control, multi::exec),
    row("discard", 1, Control, multi::discard),
    row("watch", -2, Control, watch::watch),
    row("unwatch", 1, Connection, watch::unwatch),
    row("eval", -3, Write, |s, a| scripts::eval(s, a, Access::Writes)),
    row("evalsha", -3, Write, |s, a| scripts::evalsha(s, a, Access::Writes)),
    row("eval_ro", -3, Read, |s, a| scripts::eval(s, a, Access::Reads)),
    row("evalsha_ro", -3, Read, |s, a| scripts::evalsha(s, a, Access::Reads)),
    row("script|load", 3, Connection, texts::load),
    row("script|exists", -3, Connection, texts::exists),
    row("script|flush", -2, Connection, texts::flush),
    row("script|kill", 2, Connection, scripts::kill),
    row("script|help", 2, Connection, help),

    row("hello", -1, Handshake, connection::hello),
    row("auth", -2, Handshake, connection::auth),
    row("quit", -1, Handshake, connection::quit),
    row("reset", 1, Handshake, connection::reset),
    row("select", 2, Connection, connection::select),
    data("ping", -1, Connection, connection::ping),
    data("echo", 2, Connection, connection::echo),
    row("client|id", 2, Connection, connection::client_id),
    row("client|getname", 2, Connection, connection::client_getname),
    row("client|setname", 3, Connection, connection::client_setname),
    row("client|setinfo", 4, Connection, connection::client_setinfo),
    row("client|info", 2, Connection, connection::client_info),
    row("client|getredir", 2, Connection, |_, _| Ok(Plan::reply(Reply::Integer(-1)))),
    row("client|trackinginfo", 2, Connection, connection::client_trackinginfo),
    row("client|no-evict", 3, Connection, connection::client_no_evict),
    row("client|help", 2, Connection, help),
    row("info", -1, Connection, info::info),
    row("role", 1, Connection, server::role),
    data("lolwut", -1, Connection, server::lolwut),
    data("time", 1, Connection, server::time),
    row("config|get", -3, Connection, server::config_get),
    row("config|help", 2, Connection, help),
    row("slowlog|get", -2, Connection, slowlog::get),
    row("slowlog|len", 2, Connection, slowlog::len),
    row("slowlog|reset", 2, Connection, slowlog::reset),
    row("slowlog|help", 2, Connection, help),
    // Only clients of a Redis cluster need the descriptions of commands.
    row("command", 1, Connection, |_, _| Ok(Plan::reply(Reply::Array(Vec::new())))),
    row("command|docs", -2, Connection, |_, _| Ok(Plan::reply(Reply::Map(Vec::new())))),
    data("command|count", 2, Connection, server::command_count),
    data("command|list", -2, Connection, server::command_list),
    row("command|help", 2, Connection, help),
];
