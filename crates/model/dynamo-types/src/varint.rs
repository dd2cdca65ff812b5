//! Numbers in LEB128: seven bits a byte, lowest first, the top bit set on all bytes but the last.

use alloc::vec::Vec;

/// The error type of a format with such numbers.
pub trait VarintError {
    /// A number is written with more bytes than it needs, or does not fit 64 bits.
    const OVERLONG: Self;
}

/// Reads a number from the bytes that `next` returns.
///
/// # Errors
/// Passes on the error of `next`, and refuses a number that is not in its shortest form.
#[inline]
pub fn read<E: VarintError>(mut next: impl FnMut() -> Result<u8, E>) -> Result<u64, E> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = next()?;
        // The tenth byte holds only one bit, and a further byte of zero adds nothing.
        if (shift == 63 && byte > 1) || (shift > 0 && byte == 0) {
            break;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(E::OVERLONG)
}

/// Appends a number in its shortest form.
#[inline]
pub fn write(out: &mut Vec<u8>, value: u64) {
    for_each_byte(value, |byte| out.push(byte));
}

/// Passes the bytes of a number's shortest form to `put`.
#[inline]
pub fn for_each_byte(mut value: u64, mut put: impl FnMut(u8)) {
    while value >= 0x80 {
        put((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    put(value as u8);
}

/// How many bytes [`write()`] appends.
#[inline]
#[must_use]
pub fn len(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cursor::{Cursor, CursorError};

    #[derive(Debug, PartialEq)]
    enum Error {
        Truncated,
        Overlong,
    }

    impl CursorError for Error {
        const TRUNCATED: Self = Self::Truncated;
    }

    impl VarintError for Error {
        const OVERLONG: Self = Self::Overlong;
    }

    #[test]
    fn a_number_reads_back_from_as_many_bytes_as_its_length_says() {
        for value in [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
            let mut bytes = Vec::new();
            write(&mut bytes, value);
            assert_eq!(bytes.len(), len(value), "{value}");
            let mut cursor = Cursor::<Error>::new(&bytes);
            assert_eq!(cursor.varint(), Ok(value));
            assert_eq!(cursor.rest().len(), 0);
        }
    }

    #[test]
    fn a_number_in_a_longer_form_or_beyond_64_bits_is_refused() {
        let overlong: [&[u8]; 4] = [
            &[0x80, 0],
            &[0xff, 0x80, 0],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
            &[0x80; 11],
        ];
        for bytes in overlong {
            assert_eq!(Cursor::<Error>::new(bytes).varint(), Err(Error::Overlong), "{bytes:?}");
        }
        assert_eq!(Cursor::<Error>::new(&[0x80]).varint(), Err(Error::Truncated));
    }
}
