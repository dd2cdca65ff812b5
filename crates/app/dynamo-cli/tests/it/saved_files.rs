//! Import files and `client.toml`, as editors and other programs save them.

use std::fs;
use std::io::{self, Read};

use dynamo_cli::import_file::{self, Entry};

use crate::fake_store::{FakeStore, assert_says};

const FIRST: &str = r#"{"key":"é","value":{"a":[{"b":"}\"\\"}]}}"#;
const SECOND: &str = r#"{"key":"🛒","value":"x"}"#;

/// The text with each kind of line end, in each encoding.
pub(crate) fn as_saved(text: &str) -> Vec<Vec<u8>> {
    let encoded = |end| {
        let text = text.replace('\n', end);
        let marked = format!("\u{feff}{text}");
        let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
        [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), marked.clone().into(), text.into()]
    };
    ["\n", "\r\n", "\r"].into_iter().flat_map(encoded).collect()
}

/// Each object as `key=value`, and each message.
fn entries(file: impl Read) -> Vec<String> {
    let mut entries = Vec::new();
    let read = import_file::read(file, |entry| {
        entries.push(match entry {
            Entry::Object(object) => {
                format!("{}={}", object.key, String::from_utf8_lossy(&object.values[0].bytes))
            }
            Entry::Bad(message) => message,
            Entry::Settings(settings) => format!("{settings:?}"),
            other @ (Entry::Typed(_) | Entry::Skipped { .. }) => format!("{other:?}"),
        });
        Ok(())
    });
    entries.extend(read.err().map(|error| error.to_string()));
    entries
}

#[test]
fn every_layout_and_encoding_gives_the_same_objects() {
    let pretty = |json: &str| format!("{:#}\n", json.parse::<serde_json::Value>().unwrap());
    let array = format!("[{FIRST},{SECOND}]");
    for layout in [
        format!("{FIRST}\n\n{SECOND}"),
        format!("{FIRST}\n\u{feff}{SECOND}\n"),
        format!("[\n{FIRST}\n]\n[{SECOND}]\n[]"),
        pretty(FIRST) + &pretty(SECOND),
        pretty(&array),
        array,
    ] {
        for file in as_saved(&layout) {
            assert_eq!(entries(&file[..]), [r#"é={"a":[{"b":"}\"\\"}]}"#, "🛒=x"], "{layout}");
        }
    }
}

#[test]
fn a_line_that_is_cut_off_anywhere_takes_no_other_line_with_it() {
    for length in 1..FIRST.len() {
        let file = [b"\n", &FIRST.as_bytes()[..length], b"\n", SECOND.as_bytes()].concat();
        let found = entries(&file[..]);
        assert!(found[0].starts_with("line 2: ") && found[1..] == ["🛒=x"], "{found:?}");
    }
}

#[test]
fn a_file_of_another_format_gets_one_message_that_names_the_cause() {
    for (line, cause) in [
        (&b"id;name\n"[..], "table (CSV)"),
        (b"{\"id\":7,\"name\":\"tea\"}\n", "unknown field `id`"),
        (b"{\"key\":7,\"value\":1}\n", "expected a string"),
        (b"{\"key\":\"caf\xe9\",\"value\":1}\n", "not UTF-8"),
        (b"{\"key\":\"k\",\"value\":NaN}\n", "not valid JSON"),
        (b"[[", "expected a JSON object"),
        (b"\x1f\x8b\x08\0", "gzip"),
        (b"SQLite format 3\0", "binary"),
        (b"{\"settings\":{}}\n", "unusable settings"),
    ] {
        for count in [2, 2000] {
            let found = entries(&line.repeat(count)[..]);
            assert!(found.len() == 1 && found[0].contains(cause), "{cause}: {found:?}");
        }
    }
}

#[test]
fn the_readable_part_of_a_damaged_file_is_kept() {
    let file = br#"[{"key":"a","value":1,"sibling":0},{"key":"b","value":2},"#;
    assert_eq!(entries(&file[..]), ["b=2", "a=1", "line 1: the JSON array is cut off"]);
}

#[test]
fn a_line_past_the_limit_is_one_bad_line_and_deep_nesting_is_a_value() {
    let nested = "[".repeat(100_000) + &"]".repeat(100_000);
    let rest = format!("\"}}\n{{\"key\":\"k\",\"value\":{nested}}}");
    let file = b"{\"value\":\"".chain(io::repeat(b'x').take(98 << 20)).chain(rest.as_bytes());
    let expected = ["line 1: longer than 97 MiB; split the value", &format!("k={nested}")];
    assert_eq!(entries(file), expected);
}

#[test]
fn the_client_file_and_its_certificates_work_in_every_encoding() {
    let store = FakeStore::start(1);
    for name in ["client.toml", "certificate.pem", "key.pem", "ca.pem"] {
        for saved in as_saved(&fs::read_to_string(store.path(name)).unwrap()) {
            fs::write(store.path(name), saved).unwrap();
            dynamo_cli::client_file::load(&store.path("client.toml")).unwrap();
        }
    }
    store.must(&["cluster"]);
}

#[test]
fn a_mistake_in_the_client_file_is_named() {
    let store = FakeStore::start(1);
    let path = store.path("client.toml");
    let text = fs::read_to_string(&path).unwrap();
    for (right, wrong, cause) in [
        ("[\"", "[\"http://", "is not HOST:PORT"),
        ("key =", "key\u{a0}=", "U+00A0"),
        ("ca.pem", "", "`ca` is empty"),
    ] {
        fs::write(&path, text.replace(right, wrong)).unwrap();
        assert_says(&store.dynamo(&["cluster"]), 1, cause);
    }
}

#[test]
fn an_empty_import_file_causes_a_warning() {
    assert_says(&FakeStore::start(1).dynamo(&["import", "b", "-"]), 0, "holds no objects");
}
