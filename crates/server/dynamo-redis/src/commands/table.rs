//! The list of all commands. `docs/use/redis.md` describes each, and a test compares the two.

use dynamo_datatypes::Kind::{Hash, Set, SortedSet};
use dynamo_datatypes::Presence::Absent;

use super::Class::{Connection, Control, Flush, Handshake, List, Read, Write};
use super::expiry::{self, Time};
use super::sets::{self, Operator};
use super::sorted_sets::{self, By};
use super::{
    Class, Handler, Spec, connection, hashes, help, keys, listing, members, multi, scripts, server,
    strings,
};
use crate::plan::Plan;
use crate::reply::Reply;

const fn row(name: &'static str, arity: i8, class: Class, plan: Handler) -> Spec {
    Spec { name, arity, class, plan }
}

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    row("get", 2, Read, strings::get),
    row("getdel", 2, Write, strings::getdel),
    row("getex", -2, Write, strings::getex),
    row("getrange", 4, Read, strings::getrange),
    row("getset", 3, Write, strings::getset),
    row("mget", -2, Read, strings::mget),
    row("strlen", 2, Read, strings::strlen),
    row("set", -3, Write, strings::set),
    row("setex", 4, Write, |s, a| strings::setex(s, a, Time::SECONDS)),
    row("psetex", 4, Write, |s, a| strings::setex(s, a, Time::MILLISECONDS)),
    row("setnx", 3, Write, strings::setnx),
    row("mset", -3, Write, strings::mset),
    row("append", 3, Write, strings::append),
    row("setrange", 4, Write, strings::setrange),
    row("incr", 2, Write, |_, a| strings::incr(a, 1)),
    row("decr", 2, Write, |_, a| strings::incr(a, -1)),
    row("incrby", 3, Write, |_, a| strings::incrby(a, 1)),
    row("decrby", 3, Write, |_, a| strings::incrby(a, -1)),
    row("incrbyfloat", 3, Write, strings::incrbyfloat),

    row("del", -2, Write, keys::del),
    row("unlink", -2, Write, keys::del),
    row("exists", -2, Read, keys::exists),
    row("touch", -2, Read, keys::exists),
    row("type", 2, Read, keys::kind),
    row("rename", 3, Write, |s, a| keys::rename(s, a, None)),
    row("renamenx", 3, Write, |s, a| keys::rename(s, a, Some(Absent))),
    row("scan", -2, List, listing::scan),
    row("keys", 2, List, listing::keys),
    row("dbsize", 1, List, listing::dbsize),
    row("flushdb", -1, Flush, |s, a| listing::flush(s, a, vec![s.bucket().clone()])),
    row("flushall", -1, Flush, listing::flushall),

    row("expire", -3, Write, |s, a| expiry::expire(s, a, Time::SECONDS)),
    row("pexpire", -3, Write, |s, a| expiry::expire(s, a, Time::MILLISECONDS)),
    row("expireat", -3, Write, |s, a| expiry::expire(s, a, Time::UNIX_SECONDS)),
    row("pexpireat", -3, Write, |s, a| expiry::expire(s, a, Time::UNIX_MILLISECONDS)),
    row("persist", 2, Write, expiry::persist),
    row("ttl", 2, Read, |_, a| expiry::ttl(a, Time::SECONDS)),
    row("pttl", 2, Read, |_, a| expiry::ttl(a, Time::MILLISECONDS)),
    row("expiretime", 2, Read, |_, a| expiry::ttl(a, Time::UNIX_SECONDS)),
    row("pexpiretime", 2, Read, |_, a| expiry::ttl(a, Time::UNIX_MILLISECONDS)),

    row("hset", -4, Write, |_, a| hashes::hset(a, None)),
    row("hsetnx", 4, Write, |_, a| hashes::hset(a, Some(Absent))),
    row("hmset", -4, Write, hashes::hmset),
    row("hdel", -3, Write, |_, a| members::remove(a, Hash)),
    row("hincrby", 4, Write, hashes::hincrby),
    row("hincrbyfloat", 4, Write, hashes::hincrbyfloat),
    row("hget", 3, Read, hashes::hget),
    row("hmget", -3, Read, hashes::hmget),
    row("hgetall", 2, Read, hashes::hgetall),
    row("hexists", 3, Read, |_, a| members::contains(a, Hash)),
    row("hlen", 2, Read, |_, a| members::length(a, Hash)),
    row("hstrlen", 3, Read, hashes::hstrlen),
    row("hkeys", 2, Read, hashes::hkeys),
    row("hvals", 2, Read, hashes::hvals),
    row("hrandfield", -2, Read, hashes::hrandfield),
    row("hscan", -3, Read, |_, a| listing::scan_members(a, Hash)),

    row("sadd", -3, Write, sets::sadd),
    row("srem", -3, Write, |_, a| members::remove(a, Set)),
    row("spop", -2, Write, sets::spop),
    row("smembers", 2, Read, sets::smembers),
    row("sismember", 3, Read, |_, a| members::contains(a, Set)),
    row("smismember", -3, Read, sets::smismember),
    row("scard", 2, Read, |_, a| members::length(a, Set)),
    row("srandmember", -2, Read, sets::srandmember),
    row("sscan", -3, Read, |_, a| listing::scan_members(a, Set)),
    row("sunion", -2, Read, |_, a| sets::combine(a, Operator::Union)),
    row("sinter", -2, Read, |_, a| sets::combine(a, Operator::Intersection)),
    row("sdiff", -2, Read, |_, a| sets::combine(a, Operator::Difference)),

    row("zadd", -4, Write, |_, a| sorted_sets::zadd(a, false)),
    row("zincrby", 4, Write, |_, a| sorted_sets::zadd(a, true)),
    row("zrem", -3, Write, |_, a| members::remove(a, SortedSet)),
    row("zremrangebyscore", 4, Write, |_, a| sorted_sets::zremrange(a, By::Score)),
    row("zremrangebyrank", 4, Write, |_, a| sorted_sets::zremrange(a, By::Rank)),
    row("zscore", 3, Read, sorted_sets::zscore),
    row("zmscore", -3, Read, sorted_sets::zmscore),
    row("zcard", 2, Read, |_, a| members::length(a, SortedSet)),
    row("zcount", 4, Read, sorted_sets::zcount),
    row("zrank", 3, Read, |_, a| sorted_sets::zrank(a, false)),
    row("zrevrank", 3, Read, |_, a| sorted_sets::zrank(a, true)),
    row("zrange", -4, Read, |_, a| sorted_sets::zrange(a, None, None)),
    row("zrevrange", -4, Read, |_, a| sorted_sets::zrange(a, Some(By::Rank), Some(true))),
    row("zrangebyscore", -4, Read, |_, a| sorted_sets::zrange(a, Some(By::Score), Some(false))),
    row("zrevrangebyscore", -4, Read, |_, a| sorted_sets::zrange(a, Some(By::Score), Some(true))),
    row("zscan", -3, Read, |_, a| listing::scan_members(a, SortedSet)),

    row("multi", 1, Control, multi::multi),
    row("exec", 1, Control, multi::exec),
    row("discard", 1, Control, multi::discard),
    // No key is ever watched. Pools send this when they take a connection back.
    row("unwatch", 1, Connection, |_, _| Ok(Plan::reply(Reply::OK))),
    row("eval", -3, Write, scripts::eval),
    row("evalsha", -3, Write, scripts::evalsha),
    row("script|load", 3, Connection, scripts::load),
    row("script|exists", -3, Connection, scripts::exists),
    row("script|flush", -2, Connection, scripts::flush),
    row("script|help", 2, Connection, help),

    row("hello", -1, Handshake, connection::hello),
    row("auth", -2, Handshake, connection::auth),
    row("quit", -1, Handshake, connection::quit),
    row("reset", 1, Handshake, connection::reset),
    row("select", 2, Connection, connection::select),
    row("ping", -1, Connection, connection::ping),
    row("echo", 2, Connection, connection::echo),
    row("client|id", 2, Connection, connection::client_id),
    row("client|getname", 2, Connection, connection::client_getname),
    row("client|setname", 3, Connection, connection::client_setname),
    row("client|setinfo", 4, Connection, connection::client_setinfo),
    row("client|help", 2, Connection, help),
    row("info", -1, Connection, server::info),
    row("time", 1, Connection, server::time),
    row("config|get", -3, Connection, server::config_get),
    row("config|help", 2, Connection, help),
    // Only clients of a Redis cluster need the descriptions of commands.
    row("command", 1, Connection, |_, _| Ok(Plan::reply(Reply::Array(Vec::new())))),
    row("command|docs", -2, Connection, |_, _| Ok(Plan::reply(Reply::Map(Vec::new())))),
    row("command|help", 2, Connection, help),
];
