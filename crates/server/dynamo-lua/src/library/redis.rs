//! The library `redis`. The prelude builds `redis.call` and `redis.pcall` on [`run_command`].

use mlua::{Lua, MultiValue, Table, Value as LuaValue};

use crate::call::{Call, Functions, Results};
use crate::state::State;
use crate::{Host, Resp, Value, failure, from_lua, number, sha1_hex, to_lua};

pub(super) const FUNCTIONS: Functions = &[
    ("error_reply", error_reply),
    ("status_reply", status_reply),
    ("sha1hex", sha1hex),
    ("setresp", setresp),
    ("log", log),
    ("set_repl", set_repl),
    // Replicas always get a script's effects.
    ("replicate_commands", |call| call.returns(true)),
    // Outside its debugger, Redis does nothing either.
    ("breakpoint", |call| call.returns(false)),
    ("debug", |call| call.returns(())),
];

const CONSTANTS: [(&str, i32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_00_0f),
];

/// The bytes that are hashed between two checks of the budget: a fraction of a millisecond.
const HASHED_BYTES_MAX: usize = 32 << 10;

pub(super) fn set_constants(library: &Table) -> mlua::Result<()> {
    library.raw_set("REDIS_VERSION", "7.0.15")?;
    CONSTANTS.into_iter().try_for_each(|(name, value)| library.raw_set(name, value))
}

/// Returns the command's reply, and whether the reply is an error.
pub(crate) fn run_command(
    lua: &Lua,
    state: &State,
    host: &mut dyn Host,
    arguments: &MultiValue,
) -> mlua::Result<(LuaValue, bool)> {
    let (budget, resp) = (&state.budget, state.resp.get());
    let misuse = |text| Ok((LuaValue::Table(to_lua::error(lua, text)?), true));
    let reply = match from_lua::words(budget, arguments)? {
        None => return misuse(b"ERR Lua redis lib command arguments must be strings or integers"),
        Some(words) if words.is_empty() => {
            return misuse(b"ERR Please specify at least one argument for this redis lib call");
        }
        Some(words) => host.call(words, resp).map_err(|refusal| budget.refuse(refusal))?,
    };
    budget.forgive(host.take_own_time());
    // The conversion begins with a check of the budget, which charges the rest of the command's time.
    let converted = to_lua::reply(lua, budget, &reply, resp)?;
    let error = converted.as_table().filter(|_| matches!(reply, Value::Error(_)));
    // A script that encodes the error shows this field of Redis.
    error.map(|error| error.raw_set("ignore_error_stats_update", true)).transpose()?;
    let is_error = error.is_some();
    Ok((converted, is_error))
}

fn error_reply(call: &Call<'_>) -> Results {
    let (1, LuaValue::String(text)) = (call.count(), call.value(1)) else {
        return wrong_arguments(call);
    };
    let text = text.as_bytes();
    call.returns(to_lua::error(call.lua, text.strip_prefix(b"-").unwrap_or(&text))?)
}

fn status_reply(call: &Call<'_>) -> Results {
    let (1, LuaValue::String(text)) = (call.count(), call.value(1)) else {
        return wrong_arguments(call);
    };
    call.returns(call.lua.create_table_from([("ok", text)])?)
}

/// Redis returns this error, and does not raise it.
fn wrong_arguments(call: &Call<'_>) -> Results {
    call.returns(to_lua::error(call.lua, b"ERR wrong number or type of arguments")?)
}

fn sha1hex(call: &Call<'_>) -> Results {
    require(call.count() == 1, "wrong number of arguments")?;
    let text = call.as_string(call.value(1))?.map(|text| text.as_bytes());
    let chunks = text.as_deref().unwrap_or_default().chunks(HASHED_BYTES_MAX);
    let digest = sha1_hex(&mut chunks.take_while(|_| call.budget().check().is_ok()));
    // A refusal is permanent, so this reports one that cut the input short.
    call.budget().check()?;
    call.returns(digest)
}

fn setresp(call: &Call<'_>) -> Results {
    require(call.count() == 1, "redis.setresp() requires one argument.")?;
    let version = first_integer(call)?;
    require(matches!(version, Some(2 | 3)), "RESP version must be 2 or 3.")?;
    call.state.resp.set(if version == Some(2) { Resp::Two } else { Resp::Three });
    call.returns(())
}

/// Checks its arguments, and writes nothing: clients must not fill the node's log.
fn log(call: &Call<'_>) -> Results {
    require(call.count() >= 2, "redis.log() requires two arguments or more.")?;
    let level = first_integer(call)?;
    require(level.is_some(), "First argument must be a number (log level).")?;
    require(matches!(level, Some(0..=3)), "Invalid debug level.")?;
    call.returns(())
}

/// Checks its argument, and changes nothing: every write is replicated.
fn set_repl(call: &Call<'_>) -> Results {
    require(call.count() == 1, "redis.set_repl() requires two arguments.")?;
    require(
        matches!(first_integer(call)?, None | Some(0..=3)),
        "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
    )?;
    call.returns(())
}

fn first_integer(call: &Call<'_>) -> mlua::Result<Option<i64>> {
    Ok(call.as_number(call.value(1))?.map(number::truncate))
}

/// The errors of this library name no line, and have their code even where `pcall` catches them.
fn require(holds: bool, message: &str) -> mlua::Result<()> {
    if holds { Ok(()) } else { Err(failure::with_code(message)) }
}
