//! Cuts text into the parts of envelopes: objects such as `{"Items":[…],"Count":2}`, whose list may
//! be larger than memory.

use std::io::BufRead;

use anyhow::{Context as _, bail, ensure};

use super::{RECORD_BYTES_MAX, Records};

/// A part of an envelope. Its JSON is not validated.
pub(in crate::import_file) enum Part<'a> {
    /// An element of the list.
    Element(&'a [u8]),
    /// The name and the value of a field. The list follows its elements, as `[]`.
    Field(&'a str, &'a [u8]),
    /// The closing brace. Its line is the envelope's first one.
    End,
}

impl<R: BufRead> Records<R> {
    /// Passes each part of each envelope to `take`, with its line. `list` names the list's field.
    pub(in crate::import_file) fn read_envelopes(
        mut self,
        list: &str,
        mut take: impl FnMut(u64, Part<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut in_array = false;
        loop {
            match (self.peek()?, in_array) {
                (None, false) => return Ok(()),
                (None, true) => bail!("line {}: the JSON array is cut off", self.line),
                (Some(b'['), false) | (Some(b']'), true) => {
                    in_array = !in_array;
                    self.text.consume(1);
                }
                (Some(b'{'), _) => self.read_envelope(list, &mut take)?,
                (Some(_), _) => {
                    let line = self.line;
                    ensure!(
                        self.read_other()?.is_none(),
                        "line {line}: not a JSON object; remove the line, or correct --from"
                    );
                }
            }
        }
    }

    fn read_envelope(
        &mut self,
        list: &str,
        take: &mut impl FnMut(u64, Part<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let first_line = self.line;
        self.text.consume(1);
        while !self.skip(b'}')? {
            let line = self.line;
            let name = serde_json::from_slice::<String>(&self.read_value()?).ok();
            let has_colon = self.skip(b':')?;
            let name = name.filter(|_| has_colon).with_context(|| {
                format!("line {line}: not valid JSON: expected a field's name and a colon")
            })?;
            if name == list && self.skip(b'[')? {
                while !self.skip(b']')? {
                    let line = self.line;
                    take(line, Part::Element(&self.read_value()?))?;
                }
                take(line, Part::Field(&name, b"[]"))?;
            } else {
                take(line, Part::Field(&name, &self.read_value()?))?;
            }
        }
        take(first_line, Part::End)
    }

    /// Consumes the next token if it is `expected`. Inside an envelope, the text must not end.
    fn skip(&mut self, expected: u8) -> anyhow::Result<bool> {
        let Some(next) = self.peek()? else { bail!("line {}: the JSON is cut off", self.line) };
        self.text.consume(usize::from(next == expected));
        Ok(next == expected)
    }

    /// Reads one JSON value of any type.
    fn read_value(&mut self) -> anyhow::Result<Vec<u8>> {
        self.peek()?;
        let line = self.line;
        let (mut depth, mut in_string, mut escaped) = (0_u64, false, false);
        let value = self.read_while(RECORD_BYTES_MAX + 1, |byte| {
            match byte {
                b'\n' if in_string => return false,
                _ if escaped => escaped = false,
                b'\\' => escaped = in_string,
                b'"' => in_string = !in_string,
                _ if in_string => {}
                b',' | b':' | b'}' | b']' if depth == 0 => return false,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            true
        })?;
        ensure!(depth == 0 && !in_string, "line {line}: the JSON is cut off");
        ensure!(!value.is_empty(), "line {line}: not valid JSON: expected a value");
        Ok(value)
    }
}
