//! Turns the bytes of an import file into UTF-8 text, and unpacks gzip on the way.

use std::io::{self, Cursor, Read};

use dynamo_text::Decoder;
use flate2::read::MultiGzDecoder;

/// The first bytes of a gzip file (RFC 1952).
pub(crate) const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b";

/// The text of a file. Gzip files that were joined with `cat` count as one.
pub(super) fn open<'a>(mut file: impl Read + 'a) -> io::Result<Decoder<Box<dyn Read + 'a>>> {
    let mut start = Vec::new();
    file.by_ref().take(GZIP_SIGNATURE.len() as u64).read_to_end(&mut start)?;
    let is_packed = start == GZIP_SIGNATURE;
    let file = Cursor::new(start).chain(file);
    Ok(Decoder::new(if is_packed {
        Box::new(Unpacked(MultiGzDecoder::new(file)))
    } else {
        Box::new(file)
    }))
}

/// Names gzip in the errors of its decoder.
struct Unpacked<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Unpacked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot unpack the gzip data: {error}"))
        })
    }
}
