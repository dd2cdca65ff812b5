//! A text reads the same however it was saved, or is refused with the cause.

use std::io::{self, BufRead as _, Read};
use std::path::Path;

use dynamo_text::{Decoder, decode, read};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// A source that returns a few bytes at a time, as a pipe may.
struct Trickle<'a>(std::slice::Chunks<'a, u8>);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.next().unwrap_or_default().read(buffer)
    }
}

fn streamed(bytes: &[u8], chunk: usize) -> Option<String> {
    io::read_to_string(Decoder::new(Trickle(bytes.chunks(chunk)))).ok()
}

proptest! {
    #[test]
    fn every_way_to_save_a_text_reads_the_same(
        text in "#[a\nü€🛒]{0,20}",
        mark in select(&["", "\u{feff}"][..]),
        line_end in select(&["\n", "\r\n", "\r"][..]),
        chunk in 1..9_usize,
    ) {
        let saved = format!("{mark}{}", text.replace('\n', line_end));
        let little = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [saved.into_bytes(), little, big] {
            prop_assert_eq!(streamed(&bytes, chunk), Some(text.clone()));
        }
    }

    #[test]
    fn the_size_of_reads_changes_no_result(
        bytes in vec(select(&b"\0\0a\r\n\xd8\xdc\xfe\xff"[..]), 0..12),
        chunk in 1..5_usize,
    ) {
        prop_assert_eq!(streamed(&bytes, chunk), decode(&bytes).ok());
    }
}

#[test]
fn other_encodings_are_refused_by_name() {
    for (bytes, cause) in [
        (&b"a\r\nGr\xfc\xdfe"[..], "line 2 is not valid UTF-8"),
        (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        (b"\xff\xfea\0b", "cut short"),
        (b"\x1f\x8b\x08\0", "gzip"),
        (b"PK\x03\x04", "zip archive"),
    ] {
        let refused = decode(bytes).unwrap_err().to_string();
        assert!(refused.contains(cause), "{refused}");
    }
}

#[test]
fn lines_before_the_damage_are_delivered() {
    let mut lines = Decoder::new(&b"a\0\n\0\0\xd8b\0"[..]).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "a");
    assert_eq!(lines.next().unwrap().unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn an_endless_file_is_refused() {
    assert_eq!(read(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
}
