//! The library `bit`: operations on signed 32-bit integers.

use crate::call::{Call, Functions, Results};

pub(super) const FUNCTIONS: Functions = &[
    ("tobit", |call| call.returns(bits(call, 1)?)),
    ("bnot", |call| call.returns(!bits(call, 1)?)),
    ("bswap", |call| call.returns(bits(call, 1)?.swap_bytes())),
    ("band", |call| fold(call, |left, right| left & right)),
    ("bor", |call| fold(call, |left, right| left | right)),
    ("bxor", |call| fold(call, |left, right| left ^ right)),
    ("lshift", |call| shift(call, |value, by| value << by)),
    ("rshift", |call| shift(call, |value, by| (value.cast_unsigned() >> by).cast_signed())),
    ("arshift", |call| shift(call, |value, by| value >> by)),
    ("rol", |call| shift(call, i32::rotate_left)),
    ("ror", |call| shift(call, i32::rotate_right)),
    ("tohex", tohex),
];

/// 2^52 + 2^51. Adding it rounds a double, and leaves the integer in the low bits of the sum.
const ROUNDER: f64 = 6_755_399_441_055_744.0;

fn bits(call: &Call<'_>, position: usize) -> mlua::Result<i32> {
    Ok((call.number(position)? + ROUNDER).to_bits() as i32)
}

fn fold(call: &Call<'_>, combine: fn(i32, i32) -> i32) -> Results {
    let mut result = bits(call, 1)?;
    for position in (2..=call.count()).rev() {
        result = combine(result, bits(call, position)?);
    }
    call.returns(result)
}

fn shift(call: &Call<'_>, shift: fn(i32, u32) -> i32) -> Results {
    call.returns(shift(bits(call, 1)?, bits(call, 2)?.cast_unsigned() % 32))
}

/// A negative number of digits asks for upper case.
fn tohex(call: &Call<'_>) -> Results {
    let value = bits(call, 1)?;
    let digits = if call.count() < 2 { 8 } else { bits(call, 2)? };
    let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    call.returns(&text[8 - digits.unsigned_abs().min(8) as usize..])
}
