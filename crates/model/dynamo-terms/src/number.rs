//! One order for doubles and 64-bit integers.

use core::fmt;

const SIGN: u64 = 1 << 63;

/// A longer number is not indexed. The largest double has 309 digits. The standard library misreads some numbers
/// of 64 KiB, so a later compiler could give them other terms.
const TEXT_BYTES_MAX: usize = 512;

/// A finite double or a 64-bit integer, signed or not. Numbers compare by their exact values, so `1` equals
/// `1.0`, and 2^53 + 1 lies between two doubles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Number {
    /// The bits of the nearest double, changed so that they sort by value.
    nearest: u64,
    /// What an integer has beyond that double: at most 1,024 in either direction.
    remainder: i16,
}

impl Number {
    pub(crate) const BYTES: usize = 10;

    /// `None` for infinity and NaN, which JSON cannot express.
    #[must_use]
    pub fn from_f64(value: f64) -> Option<Self> {
        value.is_finite().then(|| Self::near(value, 0))
    }

    /// Takes the text of a JSON number. An integer of up to 64 bits is exact if it has no fraction or exponent.
    /// Any other number becomes the nearest double, or `None` if it is too large for one.
    pub(crate) fn from_json(text: &str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let integer = text.parse().ok().and_then(Self::from_integer);
        integer.or_else(|| Self::from_f64(text.parse().ok()?))
    }

    fn from_integer(value: i128) -> Option<Self> {
        is_exact(value).then(|| Self::exactly(value))
    }

    fn exactly(value: i128) -> Self {
        let nearest = value as f64;
        let remainder = i16::try_from(value - nearest as i128);
        Self::near(nearest, remainder.expect("doubles below 2^64 are at most 2,048 apart"))
    }

    fn near(nearest: f64, remainder: i16) -> Self {
        // The addition turns -0.0 into 0.0.
        let bits = (nearest + 0.0).to_bits();
        Self { nearest: if bits & SIGN == 0 { bits | SIGN } else { !bits }, remainder }
    }

    /// The nearest double.
    #[must_use]
    pub fn to_f64(self) -> f64 {
        f64::from_bits(if self.nearest & SIGN == 0 { !self.nearest } else { self.nearest & !SIGN })
    }

    /// The exact value, if it is an integer that fits `i64` or `u64`.
    #[must_use]
    pub fn to_integer(self) -> Option<i128> {
        let whole = self.to_f64() as i128;
        let value = whole.checked_add(self.remainder.into())?;
        (whole as f64 == self.to_f64() && is_exact(value)).then_some(value)
    }

    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.nearest.to_be_bytes());
        bytes[8..].copy_from_slice(&(self.remainder ^ i16::MIN).to_be_bytes());
        bytes
    }

    /// `None` unless [`encode`](Self::encode) can return these bytes.
    pub(crate) fn decode([nearest @ .., high, low]: [u8; Self::BYTES]) -> Option<Self> {
        let remainder = i16::from_be_bytes([high, low]) ^ i16::MIN;
        let found = Self { nearest: u64::from_be_bytes(nearest), remainder };
        let canonical = found.to_integer().map(Self::exactly).or(Self::from_f64(found.to_f64()));
        canonical.filter(|canonical| *canonical == found)
    }
}

fn is_exact(integer: i128) -> bool {
    (i64::MIN.into()..=u64::MAX.into()).contains(&integer)
}

impl From<i64> for Number {
    fn from(value: i64) -> Self {
        Self::exactly(value.into())
    }
}

impl From<u64> for Number {
    fn from(value: u64) -> Self {
        Self::exactly(value.into())
    }
}

/// Writes a JSON number that reads back as the same number.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to_integer() {
            Some(integer) => write!(f, "{integer}"),
            None => write!(f, "{:?}", self.to_f64()),
        }
    }
}
