//! Errors of scripts: which ones are limits, and how the others read in Redis.

use mlua::{Lua, MultiValue, Value as LuaValue};

use crate::call::{Call, Results};
use crate::limits::Limit;
use crate::state::State;
use crate::value::before_nul;
use crate::{Refusal, Value, number, sha1_hex};

/// The frames to search for the script's line. The prelude and the built-ins add fewer.
const FRAMES_MAX: usize = 12;

/// How much of a script's string an error quotes: enough to find it.
const EXCERPT_BYTES_MAX: usize = 256;

/// The length of an error or a status. Clients read such a line whole, and log it.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Luau's words, which Redis begins with a capital.
const READ_ONLY: &[u8] = b"attempt to modify a readonly table";

/// For the prelude: the error that `pcall` caught, as the script may see it.
pub(crate) fn caught(call: &Call<'_>) -> Results {
    call.returns(visible(call.lua, call.state, call.value(1).clone())?)
}

/// For the prelude: remembers the script's line before an uncaught error unwinds the stack.
pub(crate) fn note_line(call: &Call<'_>) -> Results {
    let line_at = |level| call.lua.inspect_stack(level, |frame| frame.current_line()).flatten();
    call.state.failed_line.set((1..FRAMES_MAX).filter_map(line_at).find(|line| *line > 0));
    Ok(MultiValue::new())
}

/// The script's line that called the running function, directly or through the prelude. As in Lua
/// 5.1, there is none if a built-in such as `pcall` made the call.
pub(crate) fn calling_line(lua: &Lua) -> Option<usize> {
    let frame_at = |level| {
        let frame = lua.inspect_stack(level, |frame| (frame.source().what, frame.current_line()));
        frame.filter(|(kind, _)| *kind != "C")
    };
    (1..FRAMES_MAX).map_while(frame_at).filter_map(|(_, line)| line).find(|line| *line > 0)
}

/// An error of a library that [`reply`] gives no second code.
pub(crate) fn with_code(message: &str) -> mlua::Error {
    mlua::Error::runtime(format!("ERR {message}"))
}

/// The reply to a script that ended with the error `value`.
pub(crate) fn reply(lua: &Lua, state: &State, value: LuaValue, text: &[u8]) -> mlua::Result<Value> {
    let is_of_library = value.is_error();
    let mut message = match visible(lua, state, value)? {
        LuaValue::Table(table) => match table.raw_get("err")? {
            LuaValue::String(message) => line(&message.as_bytes()).to_vec(),
            _ => b"ERR unknown error".to_vec(),
        },
        LuaValue::String(message) if is_of_library && message.as_bytes().starts_with(b"ERR ") => {
            line(&message.as_bytes()).to_vec()
        }
        LuaValue::String(message) => [b"ERR ", line(&message.as_bytes())].concat(),
        other => match number::of(&other) {
            Some(number) => format!("ERR {}", number::text(number)).into_bytes(),
            None => format!("ERR {}", other.to_string()?).into_bytes(),
        },
    };
    if let Some(line) = state.failed_line.get() {
        let digest = sha1_hex(&mut [text].into_iter());
        message.extend(format!(" script: {digest}, on @user_script:{line}.").bytes());
    }
    Ok(Value::error(&message))
}

/// The refusal for an error that arose outside the script's own code.
pub(crate) fn refusal(error: &mlua::Error) -> Refusal {
    match cause(error) {
        mlua::Error::MemoryError(_) => Limit::Memory.into(),
        mlua::Error::StackError => Limit::Stack.into(),
        other => {
            let reason = other.to_string();
            let reason = reason.lines().next().unwrap_or_default();
            let text = format!("the interpreter failed: {reason}; report this with the script");
            Refusal { code: "ABORTED", text }
        }
    }
}

/// The part of a script's string that becomes an error or a status.
pub(crate) fn line(text: &[u8]) -> &[u8] {
    before_nul(&text[..text.len().min(LINE_BYTES_MAX)])
}

pub(crate) fn excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(EXCERPT_BYTES_MAX)]).into_owned()
}

/// Turns an error of Rust into a string, and an exhausted resource into a refusal.
fn visible(lua: &Lua, state: &State, value: LuaValue) -> mlua::Result<LuaValue> {
    state.budget.check()?;
    let message = match value {
        LuaValue::String(message) => message,
        LuaValue::Error(error) => match cause(&error) {
            mlua::Error::RuntimeError(message) => {
                // mlua adds a traceback if Luau fails within a library function.
                let cut = message.rfind("\nstack traceback:").unwrap_or(message.len());
                lua.create_string(&message[..cut])?
            }
            other => return Err(state.budget.refuse(refusal(other))),
        },
        other => return Ok(other),
    };
    // Luau reports its limits only as these strings. A script that imitates one ends itself.
    let bytes = message.as_bytes();
    if *bytes == *b"not enough memory"
        || bytes.ends_with(b"block too big")
        || bytes.ends_with(b": string length overflow")
    {
        return Err(state.budget.refuse(Limit::Memory));
    }
    // The sandbox's own error handlers fail only when the stack has no room for them.
    if bytes.ends_with(b": stack overflow")
        || bytes.ends_with(b"C stack overflow")
        || *bytes == *b"error in error handling"
    {
        return Err(state.budget.refuse(Limit::Stack));
    }
    Ok(LuaValue::String(match bytes.strip_suffix(READ_ONLY) {
        Some(position) => lua.create_string([position, b"A", &READ_ONLY[1..]].concat())?,
        None => message.clone(),
    }))
}

fn cause(mut error: &mlua::Error) -> &mlua::Error {
    while let mlua::Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    error
}
