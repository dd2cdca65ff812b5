//! Distinguishes a damaged log from one with an unfinished last write.
//!
//! RocksDB divides a log into blocks of 32 KiB. Each block holds fragments: a masked CRC-32C, a
//! length, a type and content. If a length points past the end of the file, RocksDB assumes an
//! unfinished write and ignores the rest. In the last block, a flipped bit in a length looks the
//! same, and RocksDB would silently drop all fragments after it.
//!
//! Nothing follows a write that is really unfinished. So this module searches the rest of the block
//! for a valid fragment: if there is one, the log is damaged.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use crc32c::crc32c;

const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;

/// Whether any log file of the directory has a valid fragment at or after its apparent end, which
/// means that the file is damaged.
pub(super) fn something_follows_the_end(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log")
            && !ends_cleanly_or_torn(&last_block(&path)?)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn last_block(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(bytes.saturating_sub(1) / BLOCK_BYTES * BLOCK_BYTES))?;
    let mut block = Vec::new();
    file.take(BLOCK_BYTES).read_to_end(&mut block)?;
    Ok(block)
}

/// Whether the block consists of valid fragments, followed by at most the start of an unfinished
/// one.
fn ends_cleanly_or_torn(block: &[u8]) -> bool {
    let mut rest = block;
    while let Some(bytes) = valid_fragment(rest) {
        rest = &rest[bytes..];
    }
    // Only the length is wrong if the checksum matches content that extends to the end of the
    // block.
    let only_length_is_wrong =
        rest.len() > HEADER_BYTES && checksum_matches(rest, rest.len() - HEADER_BYTES);
    let follows = (1..rest.len()).any(|at| valid_fragment(&rest[at..]).is_some());
    !only_length_is_wrong && !follows
}

/// The size of the valid fragment at the start of `bytes`, if there is one. Zeros are not a valid
/// fragment.
fn valid_fragment(bytes: &[u8]) -> Option<usize> {
    let length = usize::from(u16::from_le_bytes([*bytes.get(4)?, *bytes.get(5)?]));
    let whole = HEADER_BYTES + length <= bytes.len() && checksum_matches(bytes, length);
    whole.then_some(HEADER_BYTES + length)
}

/// Whether the checksum at the start matches the type and `length` bytes of content.
fn checksum_matches(fragment: &[u8], length: usize) -> bool {
    let stored = u32::from_le_bytes([fragment[0], fragment[1], fragment[2], fragment[3]]);
    // RocksDB masks a checksum that is stored next to its data.
    let crc = stored.wrapping_sub(0xa282_ead8).rotate_left(15);
    crc == crc32c(&fragment[HEADER_BYTES - 1..HEADER_BYTES + length])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fragment(content: &[u8]) -> Vec<u8> {
        let covered = [&[1], content].concat();
        let masked = crc32c(&covered).rotate_right(15).wrapping_add(0xa282_ead8);
        let length = u16::try_from(content.len()).unwrap();
        [&masked.to_le_bytes()[..], &length.to_le_bytes(), &covered].concat()
    }

    #[test]
    fn the_checksum_is_the_one_of_the_standard() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn cutting_a_log_anywhere_leaves_a_torn_end() {
        let log = [fragment(b"first"), fragment(b"second"), fragment(&[3; 100])].concat();
        for end in 0..=log.len() {
            assert!(ends_cleanly_or_torn(&log[..end]), "cut at {end}");
        }
    }

    #[test]
    fn no_flipped_bit_passes_for_a_torn_end_but_one_in_the_last_fragments_checked_part() {
        let last = fragment(b"the last");
        let log = [fragment(b"first"), fragment(b"second"), last.clone()].concat();
        for bit in 0..log.len() * 8 {
            let mut damaged = log.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // In the last fragment, a flipped bit outside the length looks like an unfinished
            // write. RocksDB itself detects that damage, because the length still fits the file.
            let within = (bit / 8).checked_sub(log.len() - last.len());
            let checked = within.is_some_and(|byte| byte != 4 && byte != 5);
            assert_eq!(ends_cleanly_or_torn(&damaged), checked, "bit {bit}");
        }
    }

    #[test]
    fn trailing_zeros_are_not_damage() {
        assert!(ends_cleanly_or_torn(&[fragment(b"first"), vec![0; 500]].concat()));
    }
}
