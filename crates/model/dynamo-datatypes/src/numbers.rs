//! Numbers as text, read and written as Redis does on x86-64.

use alloc::format;
use alloc::string::ToString;

use bytes::Bytes;
use num_bigint::{BigInt, BigUint, Sign};

/// The longest decimal number, in bytes. Longer ones would only cost time.
const FLOAT_BYTES_MAX: usize = 5 * 1024 - 1;
/// The precision of an 80-bit float, and the binary exponents between which its values lie.
const MANTISSA_BITS: u64 = 64;
const MAGNITUDES: core::ops::RangeInclusive<i64> = -16_444..=16_384;
/// A decimal exponent beyond this is outside [`MAGNITUDES`], whatever the digits.
const DECIMAL_EXPONENT_MAX: u32 = 11_000;
/// A sum is written with at most this many decimal places.
const PLACES: usize = 17;

/// Reads a decimal integer in its shortest form: without spaces, a plus sign or leading zeros.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    if !matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) || text.len() > 20 {
        return None;
    }
    core::str::from_utf8(text).ok()?.parse().ok()
}

/// A binary floating-point number with a mantissa of 64 bits. With the 53 bits of an `f64`, the sum
/// of 0.1 and 0.2 would show as 0.30000000000000004.
#[derive(Debug)]
pub(crate) enum Float {
    /// `mantissa` times two to the power of `exponent`.
    Finite {
        mantissa: BigInt,
        exponent: i64,
    },
    Infinite,
}

impl Float {
    pub(crate) const ZERO: Self = Self::Finite { mantissa: BigInt::ZERO, exponent: 0 };

    /// Reads a decimal number or an infinity. Refuses NaN, and numbers out of range.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(text).ok().filter(|text| text.len() <= FLOAT_BYTES_MAX)?;
        // The standard parser checks the grammar.
        text.parse::<f64>().ok().filter(|number| !number.is_nan())?;
        let sign = if text.starts_with('-') { Sign::Minus } else { Sign::Plus };
        let text = text.trim_start_matches(['+', '-']);
        if text.starts_with(['i', 'I']) {
            return Some(Self::Infinite);
        }
        let (digits, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let digits = BigUint::parse_bytes(format!("{whole}{fraction}").as_bytes(), 10)?;
        if digits == BigUint::ZERO {
            return Some(Self::ZERO);
        }
        let power = power.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
        let scale = Some(power.unsigned_abs()).filter(|power| *power <= DECIMAL_EXPONENT_MAX)?;
        let scale = BigUint::from(10u8).pow(scale);
        if power >= 0 {
            return Self::rounded(sign, digits * scale, 0);
        }
        // Divide with bits to spare. One more bit stands for the remainder, so that an inexact
        // quotient never looks like a tie.
        let shift = scale.bits() + MANTISSA_BITS + 2;
        let scaled = digits << shift;
        let is_inexact = &scaled % &scale != BigUint::ZERO;
        let quotient = ((scaled / scale) << 1u8) + u8::from(is_inexact);
        Self::rounded(sign, quotient, -shift.cast_signed() - 1)
    }

    /// The sum as text, without an exponent or trailing zeros; `None` if it is not finite.
    pub(crate) fn sum(self, other: Self) -> Option<Bytes> {
        let (Self::Finite { mantissa: a, exponent: x }, Self::Finite { mantissa: b, exponent: y }) =
            (self, other)
        else {
            return None;
        };
        let exponent = x.min(y);
        let (sign, exact) = ((a << (x - exponent)) + (b << (y - exponent))).into_parts();
        let (mantissa, exponent) = round_to_mantissa(exact, exponent);
        if mantissa.bits().cast_signed() + exponent > *MAGNITUDES.end() && sign != Sign::NoSign {
            return None;
        }
        let scaled = mantissa * 10u64.pow(PLACES as u32);
        let digits = match u64::try_from(exponent) {
            Ok(shift) => scaled << shift,
            Err(_) => shift_to_even(scaled, exponent.unsigned_abs()),
        };
        let sign = if sign == Sign::Minus && digits != BigUint::ZERO { "-" } else { "" };
        let digits = format!("{:0>width$}", digits.to_string(), width = PLACES + 1);
        let (whole, fraction) = digits.split_at(digits.len() - PLACES);
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        Some(format!("{sign}{whole}{point}{fraction}").into())
    }

    fn rounded(sign: Sign, exact: BigUint, exponent: i64) -> Option<Self> {
        let (mantissa, exponent) = round_to_mantissa(exact, exponent);
        let is_in_range = MAGNITUDES.contains(&(mantissa.bits().cast_signed() + exponent));
        is_in_range
            .then(|| Self::Finite { mantissa: BigInt::from_biguint(sign, mantissa), exponent })
    }
}

fn round_to_mantissa(exact: BigUint, exponent: i64) -> (BigUint, i64) {
    let excess = exact.bits().saturating_sub(MANTISSA_BITS);
    (shift_to_even(exact, excess), exponent + excess.cast_signed())
}

/// Divides by a power of two and rounds to the nearest integer, a tie to the even one.
fn shift_to_even(number: BigUint, shift: u64) -> BigUint {
    let Some(half) = shift.checked_sub(1) else { return number };
    let is_tie = number.trailing_zeros() == Some(half);
    let rounds_up = number.bit(half) && (!is_tie || number.bit(shift));
    (number >> shift) + u8::from(rounds_up)
}
