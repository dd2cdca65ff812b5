//! The library `struct`: binary records, with the sizes and byte order of x86-64.

use mlua::{MultiValue, Value as LuaValue};

use crate::call::{Call, Functions, Results};
use crate::limits::RESULTS_MAX;
use crate::number;

pub(super) const FUNCTIONS: Functions = &[("pack", pack), ("unpack", unpack), ("size", size)];

/// The widest integer, as in Redis. Only its lowest eight bytes carry the value.
const INTEGER_BYTES_MAX: usize = 32;

/// The alignment of a plain `!`.
const NATIVE_ALIGNMENT: usize = 8;

fn pack(call: &Call<'_>) -> Results {
    let text = call.string(1)?.as_bytes();
    let mut format = Format::new(call, &text);
    let (mut output, mut position) = (Vec::new(), 1);
    while let Some(field) = format.next_field()? {
        output.resize(output.len() + format.padding(field, output.len()), 0);
        position += usize::from(field != Field::Padding);
        let bytes = match field {
            Field::Padding => vec![0],
            Field::Integer { size, .. } => {
                let mut bytes =
                    number::truncate_unsigned(call.number(position)?).to_le_bytes().to_vec();
                bytes.resize(size, 0);
                format.ordered(bytes)
            }
            Field::Float => format.ordered((call.number(position)? as f32).to_le_bytes().into()),
            Field::Double => format.ordered(call.number(position)?.to_le_bytes().into()),
            Field::Chars(0) => call.string(position)?.as_bytes().to_vec(),
            Field::Chars(size) => {
                let chars = call.string(position)?.as_bytes().get(..size).map(<[u8]>::to_vec);
                // Redis names the next argument.
                chars.ok_or_else(|| call.bad_argument(position + 1, "string too short"))?
            }
            Field::Terminated => call.string(position)?.as_bytes_with_nul().to_vec(),
        };
        call.budget().append(&mut output, &bytes)?;
    }
    call.returns_bytes(&output)
}

/// Returns the fields, and the position after them.
fn unpack(call: &Call<'_>) -> Results {
    let (text, data) = (call.string(1)?.as_bytes(), call.string(2)?.as_bytes());
    let mut format = Format::new(call, &text);
    let start = usize::try_from(call.integer_or(3, 1)?).unwrap_or(usize::MAX).checked_sub(1);
    let mut at = start.ok_or_else(|| call.bad_argument(3, "offset must be 1 or greater"))?;
    let too_short = || call.bad_argument(2, "data string too short");
    let mut results = MultiValue::new();
    while let Some(field) = format.next_field()? {
        if results.len() == RESULTS_MAX {
            return Err(call.error("stack overflow (too many results)"));
        }
        at = at.saturating_add(format.padding(field, at));
        let rest = data.get(at..).ok_or_else(too_short)?;
        let size = match field {
            Field::Chars(0) => previous_size(call, &mut results)?,
            Field::Terminated => {
                1 + memchr::memchr(0, rest)
                    .ok_or_else(|| call.error("unfinished string in data"))?
            }
            _ => field.size(),
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        call.budget().spend(size)?;
        at += size;
        results.push_back(match field {
            Field::Padding => continue,
            Field::Integer { is_signed: true, .. } => {
                let unused = 64 - 8 * size.clamp(1, 8);
                LuaValue::Number(((format.bits(bytes) << unused).cast_signed() >> unused) as f64)
            }
            Field::Integer { .. } => LuaValue::Number(format.bits(bytes) as f64),
            Field::Float => LuaValue::Number(f32::from_bits(format.bits(bytes) as u32).into()),
            Field::Double => LuaValue::Number(f64::from_bits(format.bits(bytes))),
            Field::Chars(_) => LuaValue::String(call.lua.create_string(bytes)?),
            Field::Terminated => LuaValue::String(call.lua.create_string(&bytes[..size - 1])?),
        });
    }
    results.push_back(LuaValue::Number(at as f64 + 1.0));
    Ok(results)
}

/// The length of a `c0` is the preceding field, which is then no result.
fn previous_size(call: &Call<'_>, results: &mut MultiValue) -> mlua::Result<usize> {
    let size = call.as_number(&results.pop_back().unwrap_or_default())?;
    let size = size.ok_or_else(|| call.error("format 'c0' needs a previous size"))?;
    Ok(usize::try_from(number::truncate_unsigned(size)).unwrap_or(usize::MAX))
}

fn size(call: &Call<'_>) -> Results {
    let text = call.string(1)?.as_bytes();
    let mut format = Format::new(call, &text);
    let mut size = 0;
    while let Some(field) = format.next_field()? {
        size += match field {
            Field::Terminated => return Err(call.bad_argument(1, "option 's' has no fixed size")),
            Field::Chars(0) => return Err(call.bad_argument(1, "option 'c0' has no fixed size")),
            _ => format.padding(field, size) + field.size(),
        };
    }
    call.returns(size)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Padding,
    Integer {
        size: usize,
        is_signed: bool,
    },
    Float,
    Double,
    /// A string of this length. With 0, the data gives the length.
    Chars(usize),
    /// A string that ends with a NUL.
    Terminated,
}

impl Field {
    /// 0 if the size depends on the data.
    fn size(self) -> usize {
        match self {
            Self::Padding => 1,
            Self::Integer { size, .. } | Self::Chars(size) => size,
            Self::Float => 4,
            Self::Double => 8,
            Self::Terminated => 0,
        }
    }
}

/// The rest of a format string, with the options that its earlier part has set.
struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(call: &'a Call<'a>, text: &'a [u8]) -> Self {
        Self { call, rest: crate::value::before_nul(text), is_big_endian: false, alignment: 1 }
    }

    fn next_field(&mut self) -> mlua::Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            self.call.budget().spend(1)?;
            let integer = |size| Field::Integer { size, is_signed: option.is_ascii_lowercase() };
            return Ok(Some(match option {
                b'b' | b'B' => integer(1),
                b'h' | b'H' => integer(2),
                b'l' | b'L' | b'T' => integer(8),
                b'i' | b'I' => integer(self.integer_size()?),
                b'f' => Field::Float,
                b'd' => Field::Double,
                b'x' => Field::Padding,
                b'c' => Field::Chars(self.count(1)?),
                b's' => Field::Terminated,
                _ => {
                    self.set_option(option)?;
                    continue;
                }
            }));
        }
        Ok(None)
    }

    fn set_option(&mut self, option: u8) -> mlua::Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => {
                let alignment = self.count(NATIVE_ALIGNMENT)?;
                if !alignment.is_power_of_two() {
                    let message = format!("alignment {alignment} is not a power of 2");
                    return Err(self.call.error(message));
                }
                self.alignment = alignment;
            }
            _ => {
                let reason = format!("invalid format option '{}'", char::from(option));
                return Err(self.call.bad_argument(1, reason));
            }
        }
        Ok(())
    }

    fn integer_size(&mut self) -> mlua::Result<usize> {
        let size = self.count(4)?;
        if size > INTEGER_BYTES_MAX {
            let message =
                format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
            return Err(self.call.error(message));
        }
        Ok(size)
    }

    /// The number after an option.
    fn count(&mut self, default: usize) -> mlua::Result<usize> {
        let mut count = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            self.call.budget().spend(1)?;
            let tens = count.unwrap_or(0_i32).checked_mul(10);
            let sum = tens.and_then(|tens| tens.checked_add(i32::from(digit - b'0')));
            count = Some(sum.ok_or_else(|| self.call.error("integral size overflow"))?);
            self.rest = rest;
        }
        Ok(count.map_or(default, |count| count as usize))
    }

    /// The bytes that align a field at the offset `at`.
    fn padding(&self, field: Field, at: usize) -> usize {
        if field.size() == 0 || matches!(field, Field::Chars(_)) {
            return 0;
        }
        let alignment = field.size().min(self.alignment);
        (alignment - (at & (alignment - 1))) & (alignment - 1)
    }

    /// Converts between little-endian bytes and the format's order.
    fn ordered(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn bits(&self, bytes: &[u8]) -> u64 {
        let bytes = self.ordered(bytes.to_vec());
        bytes.iter().rev().fold(0, |bits, byte| (bits << 8) | u64::from(*byte))
    }
}
