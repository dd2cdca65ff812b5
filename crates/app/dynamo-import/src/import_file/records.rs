//! Cuts text into JSON objects: one per line, pretty-printed, or in an array.
//!
//! A JSON parser cannot do this: it neither bounds the size of a record nor goes on after an error.

mod envelopes;

use std::io::{self, BufRead};

use anyhow::{bail, ensure};

pub(super) use envelopes::Part;

/// The longest record. The largest value fits in it with its key, even as a string of control
/// characters, which take six bytes each.
pub(super) const RECORD_BYTES_MAX: usize = 97 << 20;
/// Bytes that are kept of a line that is not an object: enough to guess its format.
const SAMPLE_BYTES_MAX: usize = 4096;

pub(super) struct Records<R> {
    text: R,
    line: u64,
    place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// At the start of the file, or after an array.
    Start,
    InArray,
    /// After a record outside an array.
    AmongLines,
}

impl<R: BufRead> Records<R> {
    /// The lines of `text` end with line feeds.
    pub(super) fn new(text: R) -> Self {
        Self { text, line: 1, place: Place::Start }
    }

    /// The next record and its first line. A line that is not an object is a record too. A record
    /// that is too long is cut off one byte after [`RECORD_BYTES_MAX`].
    pub(super) fn next(&mut self) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        loop {
            let next = self.peek()?;
            let line = self.line;
            let record = match (next, self.place) {
                (None, Place::InArray) => bail!("line {line}: the JSON array is cut off"),
                (None, _) => return Ok(None),
                (Some(bracket @ b'['), Place::Start) | (Some(bracket @ b']'), Place::InArray) => {
                    self.place = if bracket == b'[' { Place::InArray } else { Place::Start };
                    self.text.consume(1);
                    continue;
                }
                (Some(b'{'), _) => self.read_object()?,
                (Some(_), Place::InArray) => {
                    bail!("line {line}: expected a JSON object in the array")
                }
                (Some(_), _) => match self.read_other()? {
                    Some(record) => record,
                    None => continue,
                },
            };
            if self.place == Place::Start {
                self.place = Place::AmongLines;
            }
            return Ok(Some((line, record)));
        }
    }

    /// Skips white space and commas, and returns the next byte without consuming it.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        self.read_while(0, |byte| byte.is_ascii_whitespace() || byte == b',')?;
        Ok(self.text.fill_buf()?.first().copied())
    }

    /// Reads up to the closing brace. A broken object must not swallow the next one, so it also ends
    /// at a line feed in a string and, outside arrays, before a line that begins with a brace.
    fn read_object(&mut self) -> io::Result<Vec<u8>> {
        let in_array = self.place == Place::InArray;
        let (mut depth, mut in_string, mut escaped, mut last) = (0_u64, false, false, None);
        self.read_while(RECORD_BYTES_MAX + 1, |byte| {
            match byte {
                _ if depth == 0 && last.is_some() => return false,
                b'\n' if in_string => return false,
                b'{' if last == Some(b'\n') && !in_array => return false,
                _ if escaped => escaped = false,
                b'\\' => escaped = in_string,
                b'"' => in_string = !in_string,
                b'{' if !in_string => depth += 1,
                b'}' if !in_string => depth -= 1,
                _ => {}
            }
            last = Some(byte);
            true
        })
    }

    /// Reads the rest of a line, or skips the byte order mark of a file that was appended.
    fn read_other(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        const MARK: &[u8] = "\u{feff}".as_bytes();
        let mut mark = MARK.iter();
        let mut text = self.read_while(MARK.len(), |byte| mark.next() == Some(&byte))?;
        if text == MARK {
            return Ok(None);
        }
        // Zeros at the start mean binary data, which may never have a line feed. Later they are
        // damage that the rest of the file can survive.
        let at_start = self.place == Place::Start;
        let in_line = |byte| byte != b'\n' && !(at_start && byte == 0);
        text.extend(self.read_while(SAMPLE_BYTES_MAX, in_line)?);
        ensure!(!self.text.fill_buf()?.starts_with(&[0]), "the file is binary, not JSON text");
        Ok(Some(text))
    }

    /// Consumes bytes while `belongs` accepts them, and returns the first `kept_max` of them.
    fn read_while(
        &mut self,
        kept_max: usize,
        mut belongs: impl FnMut(u8) -> bool,
    ) -> io::Result<Vec<u8>> {
        let mut kept = Vec::new();
        loop {
            let buffer = self.text.fill_buf()?;
            let mut length = 0;
            while length < buffer.len() && belongs(buffer[length]) {
                self.line += u64::from(buffer[length] == b'\n');
                length += 1;
            }
            kept.extend_from_slice(&buffer[..length.min(kept_max - kept.len())]);
            let has_ended = length < buffer.len() || buffer.is_empty();
            self.text.consume(length);
            if has_ended {
                return Ok(kept);
            }
        }
    }
}
