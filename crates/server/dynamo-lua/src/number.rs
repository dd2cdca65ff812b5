//! Numbers as Redis converts them: C's casts on x86-64, and the formats of `printf`.

use mlua::Value as LuaValue;

/// 2^63, the first double above every `i64`.
const INTEGER_END: f64 = 9_223_372_036_854_775_808.0;

/// The significant digits of Lua 5.1's `tostring`.
const LUA_DIGITS: usize = 14;

/// The significant digits that keep every double exact.
const EXACT_DIGITS: usize = 17;

/// Luau has only doubles, but mlua presents the whole ones as integers.
pub(crate) fn of(value: &LuaValue) -> Option<f64> {
    match value {
        LuaValue::Integer(integer) => Some(*integer as f64),
        LuaValue::Number(number) => Some(*number),
        _ => None,
    }
}

/// C's cast to `long long`: NaN and numbers out of range become the smallest integer.
pub(crate) fn truncate(number: f64) -> i64 {
    if number < INTEGER_END { number as i64 } else { i64::MIN }
}

/// C's cast to `unsigned long long`: negative numbers wrap, and too large ones become zero.
pub(crate) fn truncate_unsigned(number: f64) -> u64 {
    if number >= INTEGER_END {
        truncate(number - INTEGER_END).cast_unsigned() ^ (1 << 63)
    } else {
        truncate(number).cast_unsigned()
    }
}

/// `%.14g`, as in `tostring`.
pub(crate) fn text(number: f64) -> String {
    general(number, LUA_DIGITS, false)
}

/// `%.17g`, as in the words of commands.
pub(crate) fn exact_text(number: f64) -> String {
    general(number, EXACT_DIGITS, false)
}

/// `%g`. `keep_zeros` is the flag `#`.
pub(crate) fn general(number: f64, digits: usize, keep_zeros: bool) -> String {
    if !number.is_finite() {
        return not_finite(number);
    }
    // Most numbers of scripts are whole, and integers print several times faster.
    let whole = number as i64;
    let is_whole = (whole as f64).to_bits() == number.to_bits();
    if is_whole && !keep_zeros && whole.unsigned_abs() < 10u64.saturating_pow(digits as u32) {
        return whole.to_string();
    }
    let decimals = digits.max(1) - 1;
    let (mantissa, exponent) = decompose(number, decimals);
    let trim = |text: String| {
        if keep_zeros || !text.contains('.') {
            return text;
        }
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    match decimals.checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => trim(fixed(number, decimals)),
        _ => format!("{}e{exponent:+03}", trim(mantissa)),
    }
}

/// `%e`.
pub(crate) fn scientific(number: f64, decimals: usize) -> String {
    if !number.is_finite() {
        return not_finite(number);
    }
    let (mantissa, exponent) = decompose(number, decimals);
    format!("{mantissa}e{exponent:+03}")
}

/// `%f`.
pub(crate) fn fixed(number: f64, decimals: usize) -> String {
    if number.is_finite() { format!("{number:.decimals$}") } else { not_finite(number) }
}

fn decompose(number: f64, decimals: usize) -> (String, isize) {
    let text = format!("{number:.decimals$e}");
    let (mantissa, exponent) = text.split_once('e').expect("a finite number has an exponent");
    (mantissa.to_owned(), exponent.parse().expect("an exponent is a small integer"))
}

fn not_finite(number: f64) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" })
}
