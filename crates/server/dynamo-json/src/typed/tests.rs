//! Tests of the JSON forms of typed values.

use dynamo_datatypes::Score;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

fn fault(command: &str) -> String {
    let body = serde_json::from_str::<UpdateBody>(&format!(r#"{{"commands":[{command}]}}"#));
    body.map_err(|error| error.to_string()).and_then(UpdateBody::decode).unwrap_err()
}

#[test]
fn a_malformed_command_is_refused_with_its_fault() {
    for (command, expected) in [
        ("7", r#"expected a command such as {"op": "read"}"#),
        ("{}", "missing field `op`"),
        (r#"{"op":"push"}"#, "unknown variant `push`, expected one of `read`"),
        (r#"{"op":"delete","members":["a"]}"#, "unknown field `members`"),
        (r#"{"op":"increment","by":1.5}"#, "`by` must be a whole number"),
        (r#"{"op":"increment","by":9223372036854775808}"#, "`by` must be a whole number"),
        (r#"{"op":"set","value":5}"#, "expected a string, or bytes"),
        (r#"{"op":"set","value":{"base64":"%"}}"#, "commands[0]: `base64` is not standard"),
        (r#"{"op":"set","value":"","expiry_ms":1,"keep_expiry":true}"#, "not both"),
        (r#"{"op":"expire"}"#, "give `expiry_ms` or `expires_at`"),
        (r#"{"op":"expire","expiry_ms":0}"#, "`expiry_ms` must be at least 1"),
        (r#"{"op":"expire","expires_at":"soon"}"#, "`expires_at` must be a time in UTC"),
        (r#"{"op":"set-fields","fields":{"age":36}}"#, "expected an object of strings"),
        (r#"{"op":"increment-score","member":"a","by":"nan"}"#, "expected a score"),
        (r#"{"op":"remove-ranks","start":0}"#, "missing field `stop`"),
        (r#"{"op":"remove-ranks","start":0.5,"stop":1}"#, "`start` must be a whole number"),
    ] {
        assert!(fault(command).contains(expected), "{command}: {}", fault(command));
    }
}

#[test]
fn a_negative_whole_number_may_have_a_decimal_point() {
    let command = r#"{"op":"increment","by":-5.0}"#;
    let decoded = serde_json::from_str::<CommandBody>(command).unwrap().decode();
    assert_eq!(decoded, Ok(dynamo_datatypes::Command::Increment { by: -5 }));
    assert!(fault(r#"{"op":"increment","by":-9223372036854775809}"#).contains("`by` must be"));
}

#[test]
fn a_hash_is_an_object_unless_the_name_of_a_field_is_not_text() {
    let shown = |name: &'static [u8]| {
        let fields = Outcome::Fields(vec![(name.into(), b"\xfe"[..].into())]);
        serde_json::to_string(&ResultsBody::new(&[fields], false).results).unwrap()
    };
    assert_eq!(shown(b"a"), r#"[{"a":{"base64":"/g=="}}]"#);
    assert_eq!(shown(b"\xff"), r#"[[[{"base64":"/w=="},{"base64":"/g=="}]]]"#);
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop_oneof![vec(any::<u8>(), 0..6), ".{0,6}".prop_map(String::into_bytes)].prop_map(Bytes::from)
}

fn contents() -> impl Strategy<Value = Contents> {
    let number = prop_oneof![8 => any::<u64>().prop_map(f64::from_bits), 1 => Just(f64::INFINITY)];
    let score = number.prop_filter_map("a score is a number", Score::new);
    prop_oneof![
        bytes().prop_map(Contents::String),
        vec(bytes(), 1..4).prop_map(Contents::Set),
        btree_map(bytes(), bytes(), 1..4).prop_map(|map| Contents::Hash(Vec::from_iter(map))),
        vec((bytes(), score), 1..4).prop_map(Contents::SortedSet),
    ]
}

proptest! {
    #[test]
    fn contents_read_back_exactly(contents in contents()) {
        let body = SnapshotBody::new(&Snapshot { contents: contents.clone(), expires_at: None });
        let value = serde_json::to_string(&body.value).unwrap();
        prop_assert_eq!(parse_contents(body.r#type, &value), Ok(contents));
    }
}
