//! Writes a Lua value as JSON.

use mlua::{Table, Value as LuaValue};

use super::settings::{Settings, Switch};
use crate::call::{Call, Results, type_name};
use crate::number;

pub(super) fn encode(call: &Call<'_>) -> Results {
    super::require_one_argument(call)?;
    let mut encoder = Encoder { call, settings: call.state.json.get(), output: Vec::new() };
    encoder.value(call.value(1), 0)?;
    call.returns_bytes(&encoder.output)
}

struct Encoder<'a> {
    call: &'a Call<'a>,
    settings: Settings,
    output: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &LuaValue, depth: usize) -> mlua::Result<()> {
        self.call.budget().check_element(depth)?;
        match (value, number::of(value)) {
            (_, Some(number)) => self.number(number),
            (LuaValue::Nil | LuaValue::LightUserData(_), _) => self.write(b"null"),
            (LuaValue::Boolean(true), _) => self.write(b"true"),
            (LuaValue::Boolean(false), _) => self.write(b"false"),
            (LuaValue::String(string), _) => self.string(&string.as_bytes()),
            (LuaValue::Table(table), _) => self.table(table, depth + 1),
            _ => Err(self.cannot(type_name(value), "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        match self.settings.encodes_invalid_numbers {
            Switch::Off if !number.is_finite() => {
                Err(self.cannot("number", "must not be NaN or Inf"))
            }
            Switch::Null if !number.is_finite() => self.write(b"null"),
            Switch::On if number.is_nan() => self.write(b"nan"),
            Switch::Off | Switch::Null | Switch::On => {
                self.write(number::general(number, self.settings.digits, false).as_bytes())
            }
        }
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.write(b"\"")?;
        for &byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.write(&[b'\\', byte])?,
                0x08 => self.write(b"\\b")?,
                b'\t' => self.write(b"\\t")?,
                b'\n' => self.write(b"\\n")?,
                0x0c => self.write(b"\\f")?,
                b'\r' => self.write(b"\\r")?,
                ..0x20 | 0x7f => self.write(format!("\\u{byte:04x}").as_bytes())?,
                _ => self.write(&[byte])?,
            }
        }
        self.write(b"\"")
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth > self.settings.encode_depth {
            return Err(self.call.error(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.array_length(table)? {
            0 => self.object(table, depth),
            length => self.array(table, length, depth),
        }
    }

    /// 0 for a table that becomes an object, as the empty table does.
    fn array_length(&self, table: &Table) -> mlua::Result<usize> {
        let (mut count, mut highest) = (0_usize, Some(0));
        table.for_each(|key: LuaValue, _: LuaValue| {
            let index = number::of(&key).filter(|index| *index >= 1.0 && index.fract() == 0.0);
            highest = highest.zip(index).map(|(highest, index)| highest.max(index as usize));
            count += 1;
            self.call.budget().spend(1)
        })?;
        let Settings { sparse_ratio, sparse_safe, converts_sparse, .. } = self.settings;
        let length = highest.unwrap_or(0);
        if sparse_ratio == 0 || length <= count.saturating_mul(sparse_ratio).max(sparse_safe) {
            Ok(length)
        } else if converts_sparse == Switch::On {
            Ok(0)
        } else {
            Err(self.cannot("table", "excessively sparse array"))
        }
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> mlua::Result<()> {
        for index in 1..=length {
            self.write(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.write(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.write(b"{")?;
        let mut separator: &[u8] = b"";
        table.for_each(|key: LuaValue, value: LuaValue| {
            self.write(std::mem::replace(&mut separator, b","))?;
            self.key(&key)?;
            self.value(&value, depth)
        })?;
        self.write(b"}")
    }

    fn key(&mut self, key: &LuaValue) -> mlua::Result<()> {
        match (key, number::of(key)) {
            (LuaValue::String(string), _) => self.string(&string.as_bytes())?,
            (_, Some(number)) => {
                self.write(b"\"")?;
                self.number(number)?;
                self.write(b"\"")?;
            }
            _ => return Err(self.cannot(type_name(key), "table key must be a number or string")),
        }
        self.write(b":")
    }

    fn write(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.call.budget().append(&mut self.output, bytes)
    }

    fn cannot(&self, kind: &str, reason: &str) -> mlua::Error {
        self.call.error(format_args!("Cannot serialise {kind}: {reason}"))
    }
}
