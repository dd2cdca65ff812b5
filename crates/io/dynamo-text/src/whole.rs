//! Texts that fit into memory: settings, certificates and tokens.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use crate::decoder::{Decoder, invalid};

/// The largest file that [`read`] accepts. The genesis file of 2,048 nodes needs less than half of
/// this, and a TOML parser may need a few hundred times the size of a file in memory.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// Reads and decodes a small file.
///
/// # Errors
/// The file cannot be read, is larger than [`FILE_BYTES_MAX`], or is refused by [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        let reason =
            format!("the file is larger than {} MiB; check the path", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    decode(&bytes)
}

/// Decodes a whole text as [`Decoder`] does.
///
/// # Errors
/// [`ErrorKind::InvalidData`] if the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let mut decoded = Vec::with_capacity(bytes.len());
    Decoder::new(bytes).read_to_end(&mut decoded)?;
    String::from_utf8(decoded).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|&byte| byte == b'\n').count();
        invalid(&format!("line {line} is not valid UTF-8; save the text as UTF-8"))
    })
}
