//! Converts a stream of text to UTF-8 with `\n` as the line end.

use std::io::{self, BufRead, ErrorKind, Read};

/// Bytes of one read from the source: the capacity of a pipe on Linux.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The first bytes of a stream, which decide its encoding.
const SIGNATURE_BYTES: usize = 4;

/// Reads UTF-8 or UTF-16, drops a leading byte order mark, and turns CRLF and CR into LF.
///
/// UTF-16 needs no byte order mark if it starts with an ASCII character. Invalid UTF-8 passes
/// unchanged, so that the caller can refuse a single line. Invalid UTF-16, UTF-32 and compressed
/// files fail with [`ErrorKind::InvalidData`]: no character is ever replaced or guessed.
#[derive(Debug)]
pub struct Decoder<R> {
    source: R,
    encoding: Option<Encoding>,
    undecoded: Vec<u8>,
    decoded: Vec<u8>,
    consumed: usize,
    follows_carriage_return: bool,
    has_ended: bool,
}

impl<R: Read> Decoder<R> {
    /// Buffers the source, and reads nothing yet.
    pub fn new(source: R) -> Self {
        Self {
            source,
            encoding: None,
            undecoded: Vec::new(),
            decoded: Vec::new(),
            consumed: 0,
            follows_carriage_return: false,
            has_ended: false,
        }
    }

    /// Replaces `decoded` with all complete characters of `undecoded`.
    fn decode(&mut self) -> io::Result<()> {
        self.decoded.clear();
        self.consumed = 0;
        if self.encoding.is_none() && (self.has_ended || self.undecoded.len() >= SIGNATURE_BYTES) {
            let (encoding, mark_bytes) = Encoding::detect(&self.undecoded)?;
            self.undecoded.drain(..mark_bytes);
            self.encoding = Some(encoding);
        }
        match self.encoding {
            None => {}
            Some(Encoding::Utf8) => std::mem::swap(&mut self.decoded, &mut self.undecoded),
            Some(Encoding::Utf16(unit)) => self.decode_utf16(unit)?,
        }
        if self.follows_carriage_return || self.decoded.contains(&b'\r') {
            self.unify_line_ends();
        }
        Ok(())
    }

    fn decode_utf16(&mut self, unit: fn([u8; 2]) -> u16) -> io::Result<()> {
        let units = self.undecoded.as_chunks().0.iter().copied().map(unit);
        let mut used = 0;
        for character in char::decode_utf16(units).map_while(Result::ok) {
            self.decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            used += 2 * character.len_utf16();
        }
        self.undecoded.drain(..used);
        // Up to three bytes may be the start of a character that the next chunk completes.
        let incomplete_max = if self.has_ended { 0 } else { 3 };
        if used == 0 && self.undecoded.len() > incomplete_max {
            return Err(invalid("the UTF-16 text is damaged or cut short; save it again as UTF-8"));
        }
        Ok(())
    }

    fn unify_line_ends(&mut self) {
        self.decoded.retain_mut(|byte| {
            let completes_crlf = self.follows_carriage_return && *byte == b'\n';
            self.follows_carriage_return = *byte == b'\r';
            if self.follows_carriage_return {
                *byte = b'\n';
            }
            !completes_crlf
        });
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let mut chunk = [0; CHUNK_BYTES_MAX];
        let length = self.source.read(&mut chunk)?;
        self.undecoded.extend_from_slice(&chunk[..length]);
        self.has_ended = length == 0;
        Ok(())
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.decoded.len() {
            self.decode()?;
            if self.has_ended || !self.decoded.is_empty() {
                break;
            }
            self.read_chunk()?;
        }
        Ok(&self.decoded[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed = (self.consumed + amount).min(self.decoded.len());
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Utf8,
    /// Holds the function that reads a code unit in the stream's byte order.
    Utf16(fn([u8; 2]) -> u16),
}

impl Encoding {
    /// The encoding of a stream with this start, and the length of its byte order mark.
    fn detect(start: &[u8]) -> io::Result<(Self, usize)> {
        match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
                Err(invalid("the text is UTF-32; save it as UTF-8"))
            }
            [0x1f, 0x8b, ..] => Err(invalid("the data is compressed with gzip; unpack it first")),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => {
                Err(invalid("the data is compressed with zstd; unpack it first"))
            }
            [b'P', b'K', 3, 4, ..] => Err(invalid(
                "the data is a zip archive or an office document; unpack it, or save it as text",
            )),
            [0xef, 0xbb, 0xbf, ..] => Ok((Self::Utf8, 3)),
            [0xff, 0xfe, ..] => Ok((Self::Utf16(u16::from_le_bytes), 2)),
            [0xfe, 0xff, ..] => Ok((Self::Utf16(u16::from_be_bytes), 2)),
            [1..=0x7f, 0, ..] => Ok((Self::Utf16(u16::from_le_bytes), 0)),
            [0, 1..=0x7f, ..] => Ok((Self::Utf16(u16::from_be_bytes), 0)),
            _ => Ok((Self::Utf8, 0)),
        }
    }
}

pub(crate) fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
