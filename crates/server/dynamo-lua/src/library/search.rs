//! The functions of `string` that search: `find`, `match`, `gmatch` and `gsub`.

use std::cell::Cell;
use std::ops::Range;

use mlua::{Function, MultiValue, Value as LuaValue};

use super::pattern::{Matcher, split_anchor};
use crate::call::{self, Call, Functions, Results, type_name};
use crate::value::before_nul;

pub(super) const FUNCTIONS: Functions =
    &[("find", find), ("match", first_match), ("gmatch", gmatch), ("gsub", gsub)];

/// A pattern without these characters is a plain text.
const SPECIALS: &[u8] = b"^$*+?.([%-";

/// The longest text that `find` leaves to `memchr`, whose preparation cannot be interrupted.
const NEEDLE_BYTES_MAX: usize = 4 << 10;

fn find(call: &Call<'_>) -> Results {
    let (subject, pattern) = (call.string(1)?.as_bytes(), call.string(2)?.as_bytes());
    let from = start(call, subject.len())?;
    let is_plain = !matches!(call.value(4), LuaValue::Nil | LuaValue::Boolean(false));
    if is_plain || !has_specials(before_nul(&pattern)) {
        return match find_plain(call, &subject, &pattern, from)? {
            Some(at) => call.returns((at + 1, at + pattern.len())),
            None => call.returns(LuaValue::Nil),
        };
    }
    let (is_anchored, pattern) = split_anchor(&pattern);
    let mut matcher = Matcher::new(call, &subject);
    let Some(found) = matcher.find(pattern, from, is_anchored)? else {
        return call.returns(LuaValue::Nil);
    };
    let captures =
        if matcher.has_captures() { matcher.captures(&found)? } else { MultiValue::new() };
    call.returns((found.start + 1, found.end, captures))
}

fn has_specials(pattern: &[u8]) -> bool {
    SPECIALS.iter().any(|special| memchr::memchr(*special, pattern).is_some())
}

fn find_plain(
    call: &Call<'_>,
    subject: &[u8],
    needle: &[u8],
    mut from: usize,
) -> mlua::Result<Option<usize>> {
    let head = &needle[..needle.len().min(NEEDLE_BYTES_MAX)];
    while let Some(offset) = memchr::memmem::find(&subject[from..], head) {
        if subject[from + offset..].starts_with(needle) {
            return Ok(Some(from + offset));
        }
        call.budget().check()?;
        from += offset + 1;
    }
    Ok(None)
}

fn first_match(call: &Call<'_>) -> Results {
    let (subject, pattern) = (call.string(1)?.as_bytes(), call.string(2)?.as_bytes());
    let (is_anchored, pattern) = split_anchor(&pattern);
    let mut matcher = Matcher::new(call, &subject);
    match matcher.find(pattern, start(call, subject.len())?, is_anchored)? {
        Some(found) => matcher.captures(&found),
        None => call.returns(LuaValue::Nil),
    }
}

/// The offset of the third argument, which counts from 1, or backwards from -1.
fn start(call: &Call<'_>, length: usize) -> mlua::Result<usize> {
    let position = call.integer_or(3, 1)?;
    let distance = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
    let from =
        if position < 0 { length.saturating_sub(distance) } else { distance.saturating_sub(1) };
    Ok(from.min(length))
}

fn gmatch(call: &Call<'_>) -> Results {
    let (subject, pattern, from) = (call.string(1)?, call.string(2)?, Cell::new(0));
    let next = move |call: &Call<'_>| {
        let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
        let mut matcher = Matcher::new(call, &subject);
        let Some(found) = matcher.find(before_nul(&pattern), from.get(), false)? else {
            return call.returns(());
        };
        from.set(found.end + usize::from(found.is_empty()));
        matcher.captures(&found)
    };
    call.returns(call::function(call.lua, call.state, "gmatch", next)?)
}

/// The prelude passes a fifth argument: a function that calls or indexes the replacement under
/// `pcall`. If that fails, the results are nil and the error, which the prelude raises again.
fn gsub(call: &Call<'_>) -> Results {
    let (subject, pattern) = (call.string(1)?.as_bytes(), call.string(2)?.as_bytes());
    let limit = call.integer_or(4, i64::MAX)?;
    let template = call.as_string(call.value(3))?.map(|template| template.as_bytes());
    if template.is_none() && !call.value(3).is_function() && !call.value(3).is_table() {
        return Err(call.bad_argument(3, "string/function/table expected"));
    }
    let look_up: &Function = call.value(5).as_function().expect("only the prelude calls this");
    let (is_anchored, pattern) = split_anchor(&pattern);
    let mut matcher = Matcher::new(call, &subject);
    let (mut output, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < limit
        && let Some(found) = matcher.find(pattern, from, is_anchored)?
    {
        call.budget().append(&mut output, &subject[copied..found.start])?;
        let whole = &subject[found.clone()];
        if let Some(template) = &template {
            expand(call, template, &matcher, (whole, &found), &mut output)?;
        } else {
            match look_up.call((call.value(3), matcher.captures(&found)?))? {
                (true, value) => append_replacement(call, &value, whole, &mut output)?,
                (false, error) => return call.returns((LuaValue::Nil, error)),
            }
        }
        (copied, from, count) = (found.end, found.end + usize::from(found.is_empty()), count + 1);
        if is_anchored {
            break;
        }
    }
    call.budget().append(&mut output, &subject[copied..])?;
    call.returns((call.lua.create_string(output)?, count))
}

/// Appends a replacement string, with `%0` to `%9` filled in.
fn expand(
    call: &Call<'_>,
    mut template: &[u8],
    matcher: &Matcher<'_>,
    (whole, found): (&[u8], &Range<usize>),
    output: &mut Vec<u8>,
) -> mlua::Result<()> {
    while let Some(percent) = memchr::memchr(b'%', template) {
        call.budget().append(output, &template[..percent])?;
        template = &template[percent + 1..];
        // After a final `%`, Lua 5.1 reads the NUL that ends the string.
        match template.split_off_first().copied().unwrap_or(0) {
            b'0' => call.budget().append(output, whole)?,
            digit @ b'1'..=b'9' => {
                let capture = matcher.capture(usize::from(digit - b'1'), found)?;
                append_replacement(call, &capture, whole, output)?;
            }
            other => output.push(other),
        }
    }
    call.budget().append(output, template)
}

/// False and nil keep the matched text.
fn append_replacement(
    call: &Call<'_>,
    value: &LuaValue,
    whole: &[u8],
    output: &mut Vec<u8>,
) -> mlua::Result<()> {
    if matches!(value, LuaValue::Nil | LuaValue::Boolean(false)) {
        return call.budget().append(output, whole);
    }
    let invalid = || call.error(format_args!("invalid replacement value (a {})", type_name(value)));
    call.budget().append(output, &call.as_string(value)?.ok_or_else(invalid)?.as_bytes())
}
