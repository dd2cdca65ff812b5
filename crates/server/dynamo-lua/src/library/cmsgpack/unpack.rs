//! Reads MessagePack into Lua values.

use mlua::{MultiValue, Value as LuaValue};

use crate::call::{Call, Results};
use crate::limits::RESULTS_MAX;

/// Reads up to `limit` values from `offset`. Their list begins with the next offset, or -1 at the
/// end of the input. If both numbers are 0, it reads all values and returns no offset.
pub(super) fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Results {
    let input = call.string(1)?.as_bytes();
    let length = input.len();
    let (Ok(count), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        // Redis prints the length as the limit.
        return Err(call.error(format_args!(
            "Invalid request to unpack with offset of {offset} and limit of {length}."
        )));
    };
    let rest = input.get(start..).ok_or_else(|| {
        call.error(format_args!("Start offset {offset} greater than input length {length}."))
    })?;
    let reads_all = count == 0 && start == 0;
    let mut reader = Reader { call, rest };
    let mut values = MultiValue::new();
    while !reader.rest.is_empty() && (reads_all || values.len() < count) {
        if values.len() == RESULTS_MAX {
            return Err(call.error(
                "stack overflow (too many return values at once; use unpack_one or unpack_limit \
                 instead.)",
            ));
        }
        values.push_back(reader.value(0)?);
    }
    if !reads_all {
        let next = if reader.rest.is_empty() { -1.0 } else { (length - reader.rest.len()) as f64 };
        values.push_front(LuaValue::Number(next));
    }
    Ok(values)
}

struct Reader<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> mlua::Result<LuaValue> {
        self.call.budget().check_element(depth)?;
        let marker = self.take(1)?[0];
        match marker {
            0xc0 => Ok(LuaValue::Nil),
            0xc2 | 0xc3 => Ok(LuaValue::Boolean(marker == 0xc3)),
            0x80..=0x8f => self.map(u64::from(marker & 0xf), depth + 1),
            0x90..=0x9f => self.array(u64::from(marker & 0xf), depth + 1),
            0xa0..=0xbf => self.string(u64::from(marker & 0x1f)),
            0xd9..=0xdb => self.bits(1 << (marker - 0xd9)).and_then(|length| self.string(length)),
            0xdc | 0xdd => self.bits(2 << (marker - 0xdc)).and_then(|it| self.array(it, depth + 1)),
            0xde | 0xdf => self.bits(2 << (marker - 0xde)).and_then(|it| self.map(it, depth + 1)),
            _ => self.number(marker).map(LuaValue::Number),
        }
    }

    fn number(&mut self, marker: u8) -> mlua::Result<f64> {
        Ok(match marker {
            0x00..=0x7f | 0xe0..=0xff => marker.cast_signed().into(),
            0xca => f32::from_bits(self.bits(4)? as u32).into(),
            0xcb => f64::from_bits(self.bits(8)?),
            // As in Redis, an unsigned integer from 2^63 reads as a negative one.
            0xcc..=0xcf => self.bits(1 << (marker - 0xcc))?.cast_signed() as f64,
            0xd0..=0xd3 => {
                let size = 1 << (marker - 0xd0);
                let unused = 64 - 8 * size;
                ((self.bits(size)? << unused).cast_signed() >> unused) as f64
            }
            _ => return Err(self.call.error("Bad data format in input.")),
        })
    }

    fn string(&mut self, length: u64) -> mlua::Result<LuaValue> {
        let bytes = self.take(usize::try_from(length).unwrap_or(usize::MAX))?;
        self.call.lua.create_string(bytes).map(LuaValue::String)
    }

    /// The count may lie, so it reserves no memory.
    fn array(&mut self, count: u64, depth: usize) -> mlua::Result<LuaValue> {
        let table = self.call.lua.create_table()?;
        for index in 1..=count {
            table.raw_set(index, self.value(depth)?)?;
        }
        Ok(LuaValue::Table(table))
    }

    fn map(&mut self, count: u64, depth: usize) -> mlua::Result<LuaValue> {
        let table = self.call.lua.create_table()?;
        for _ in 0..count {
            match (self.value(depth)?, self.value(depth)?) {
                (LuaValue::Nil, _) => return Err(mlua::Error::runtime("table index is nil")),
                (LuaValue::Number(key), _) if key.is_nan() => {
                    return Err(mlua::Error::runtime("table index is NaN"));
                }
                (key, value) => table.raw_set(key, value)?,
            }
        }
        Ok(LuaValue::Table(table))
    }

    fn bits(&mut self, size: usize) -> mlua::Result<u64> {
        Ok(self.take(size)?.iter().fold(0, |bits, byte| (bits << 8) | u64::from(*byte)))
    }

    fn take(&mut self, size: usize) -> mlua::Result<&'a [u8]> {
        self.rest.split_off(..size).ok_or_else(|| self.call.error("Missing bytes in input."))
    }
}
