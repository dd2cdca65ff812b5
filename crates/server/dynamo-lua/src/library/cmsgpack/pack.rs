//! Writes Lua values as MessagePack, each in its shortest form.

use mlua::{Table, Value as LuaValue};

use crate::budget::Budget;
use crate::call::{Call, Results};
use crate::number;

/// As in Redis, a deeper table becomes nil. So a table may contain itself.
const TABLE_DEPTH_MAX: usize = 16;

pub(super) fn pack(call: &Call<'_>) -> Results {
    if call.count() == 0 {
        return Err(call.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { budget: call.budget(), output: Vec::new() };
    for position in 1..=call.count() {
        packer.value(call.value(position), 0)?;
    }
    call.returns_bytes(&packer.output)
}

struct Packer<'a> {
    budget: &'a Budget,
    output: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &LuaValue, depth: usize) -> mlua::Result<()> {
        self.budget.check()?;
        match (value, number::of(value)) {
            (_, Some(number)) => self.number(number),
            (LuaValue::Boolean(boolean), _) => self.write(0xc2 + u8::from(*boolean), &[]),
            (LuaValue::String(string), _) => self.string(&string.as_bytes()),
            (LuaValue::Table(table), _) if depth < TABLE_DEPTH_MAX => self.table(table, depth + 1),
            _ => self.write(0xc0, &[]),
        }
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        let integer = number::truncate(number);
        if integer as f64 != number {
            let single = number as f32;
            if f64::from(single) == number {
                return self.write(0xca, &single.to_be_bytes());
            }
            return self.write(0xcb, &number.to_be_bytes());
        }
        let (marker, size) = match integer {
            -32..=0x7f => (integer as u8, 0),
            0x80..=0xff => (0xcc, 1),
            0x100..=0xffff => (0xcd, 2),
            0x1_0000..=0xffff_ffff => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..=-33 => (0xd0, 1),
            -0x8000..=-0x81 => (0xd1, 2),
            -0x8000_0000..=-0x8001 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.write(marker, &integer.to_be_bytes()[8 - size..])
    }

    fn string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        match u8::try_from(bytes.len()) {
            Ok(length @ ..32) => self.write(0xa0 | length, &[])?,
            Ok(length) => self.write(0xd9, &[length])?,
            Err(_) => self.long_header(0xda, bytes.len())?,
        }
        self.budget.append(&mut self.output, bytes)
    }

    /// A table whose keys are exactly 1 to n is an array.
    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let (mut count, mut highest) = (0, Some(0.0_f64));
        table.for_each(|key: LuaValue, _: LuaValue| {
            let index = number::of(&key).filter(|index| *index >= 1.0 && index.fract() == 0.0);
            highest = highest.zip(index).map(|(highest, index)| highest.max(index));
            count += 1;
            self.budget.spend(1)
        })?;
        if highest == Some(count as f64) {
            self.header(0x90, 0xdc, count)?;
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        self.header(0x80, 0xde, count)?;
        table.for_each(|key: LuaValue, value: LuaValue| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }

    fn header(&mut self, short: u8, long: u8, count: usize) -> mlua::Result<()> {
        if count < 16 {
            self.write(short | count as u8, &[])
        } else {
            self.long_header(long, count)
        }
    }

    /// `marker` announces a count of two bytes, and the next marker one of four.
    fn long_header(&mut self, marker: u8, count: usize) -> mlua::Result<()> {
        match u16::try_from(count) {
            Ok(count) => self.write(marker, &count.to_be_bytes()),
            Err(_) => self.write(marker + 1, &(count as u32).to_be_bytes()),
        }
    }

    fn write(&mut self, marker: u8, bytes: &[u8]) -> mlua::Result<()> {
        self.output.push(marker);
        self.budget.append(&mut self.output, bytes)
    }
}
