//! Stored terms outlive a release, so no expected result here may change.

use dynamo_terms::{DefinitionError, Query, QueryError, TooLarge, VALUE_BYTES_MAX};

use super::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn field_a(value: impl AsRef<[u8]>) -> Vec<Scalar> {
    decoded(&["a"], value).concat()
}

#[test]
fn terms_and_ids_keep_their_bytes() {
    for (json, bytes) in [
        ("false", "0100"),
        ("true", "0101"),
        ("-1.5", "024007ffffffffffff8000"),
        ("0", "0280000000000000008000"),
        ("1", "02bff00000000000008000"),
        ("9007199254740993", "02c3400000000000008001"),
        ("18446744073709551615", "02c3f00000000000007fff"),
        (r#""""#, "030001"),
        (r#""é\u0000b""#, "03c3a900ff620001"),
        (r#""\ud800""#, "03eda0800001"),
    ] {
        assert_eq!(hex(&terms_of(&["a"], format!(r#"{{"a":{json}}}"#)).concat()), bytes, "{json}");
    }
    assert_eq!(hex(&index(&["city", "age"]).id()), "7ec2d774ac89ba11");
    assert_ne!(index(&["ab", "c"]).id(), index(&["a", "bc"]).id());
}

#[test]
fn each_spelling_of_a_value_has_the_same_term() {
    for spellings in [
        &["1", "1.0", "1e0", "10E-1", "0.1e+1", "1.00000000000000000001"][..],
        &["0", "-0", "-0.0", "1e-999"],
        &["18446744073709551616", "18446744073709551617", "1.8446744073709552e19"],
        &["9007199254740992", "9007199254740993.0"],
        &[r#""/😀""#, r#""\/\ud83d\ude00""#],
    ] {
        let all = Vec::from_iter(spellings.iter().map(|it| field_a(format!(r#"{{"a":{it}}}"#))));
        assert!(all.iter().all(|it| it.len() == 1 && *it == all[0]), "{spellings:?}: {all:?}");
    }
}

#[test]
fn a_number_of_more_than_512_characters_is_no_scalar() {
    let one = |zeros: usize| Scalar::from_json(&format!("1{}e-{zeros}", "0".repeat(zeros)));
    assert_eq!((one(506), one(507)), (Some(1.into()), None));
    assert_eq!(field_a(format!(r#"{{"a":1{}e-655360}}"#, "0".repeat(65_536))), []);
    assert_eq!([" true ", "+1", "inf"].map(Scalar::from_json), [Some(true.into()), None, None]);
}

#[test]
fn unusual_json_does_not_hide_a_field() {
    let deep = format!(r#"{{"b":{}{},"a":7}}"#, "[".repeat(400_000), "]".repeat(400_000));
    for value in [
        "\u{feff}\r\n {\t\"a\" : 7 }\r\n",
        r#"{"a":1,"a":7}"#,
        r#"{"\u0061":7}"#,
        r#"{"b":1e999,"\udc00":"\ud800","a":7}"#,
        r#"{"$serde_json::private::RawValue":"1","a":7,"b":{"a":1}}"#,
        &deep,
    ] {
        assert_eq!(field_a(value), [7.into()], "{value:.60}");
    }
}

#[test]
fn a_value_without_a_scalar_in_the_field_has_no_term() {
    for field in ["null", "[1]", "{}", "1e999", "NaN", "01", "1,", r#"1,"a":null"#, "\"\n\""] {
        assert_eq!(field_a(format!(r#"{{"a":{field}}}"#)), [], "{field}");
    }
    for value in ["", "a", "{}", r#"{"A":1}"#, r#"[{"a":1}]"#, r#"{"a":1"#, r#"{"a":1}{"a":1}"#] {
        assert_eq!(field_a(value), [], "{value}");
    }
    assert_eq!(field_a(b"{\"a\":1,\"latin1\":\"\xe9\"}"), []);
    assert_eq!(field_a(vec![0; VALUE_BYTES_MAX + 1]), []);
}

#[test]
fn a_path_leads_only_through_the_last_object_of_each_name() {
    assert_eq!(decoded(&["a.b", "a.c.d"], r#"{"a":{"c":{"d":2},"b":1}}"#), [[1.into(), 2.into()]]);
    for value in [r#"{"a.b":1}"#, r#"{"a":[{"b":1}]}"#, r#"{"a":"b"}"#, r#"{"a":{"b":1},"a":{}}"#] {
        assert!(terms_of(&["a.b"], value).is_empty(), "{value}");
    }
}

#[test]
fn an_array_has_a_term_for_each_distinct_scalar() {
    let found = decoded(&["a[]", "b"], r#"{"a":["x",1,1.0,null,[2],true],"b":0}"#);
    assert_eq!(found, [true.into(), 1.into(), "x".into()].map(|it| [it, 0.into()]));
    for value in [r#"{"a":[],"b":0}"#, r#"{"a":1,"b":0}"#, r#"{"a":[1]}"#] {
        assert!(terms_of(&["a[]", "b"], value).is_empty(), "{value}");
    }
}

#[test]
fn a_limit_affects_only_the_indexes_that_exceed_it() {
    let indexes = [index(&["a[]"]), index(&["b"]), index(&["a[]", "missing"])];
    let counts = |value: String| {
        Vec::from_iter(terms(&indexes, value.as_bytes()).into_iter().map(|it| Ok(it?.len())))
    };
    let array = |length| format!(r#"{{"a":{:?},"b":1}}"#, Vec::from_iter(0..length));
    assert_eq!(counts(array(256)), [Ok(256), Ok(1), Ok(0)]);
    assert_eq!(counts(array(257)), [Err(TooLarge::Array), Ok(1), Ok(0)]);
    let padded = |bytes: usize| format!(r#"{{"b":"{}"}}"#, "x".repeat(bytes - 8));
    assert_eq!(counts(padded(VALUE_BYTES_MAX)), [Ok(0), Ok(1), Ok(0)]);
    assert_eq!(counts(padded(VALUE_BYTES_MAX + 1)), [Err(TooLarge::Value(VALUE_BYTES_MAX + 1)); 3]);
    assert_eq!(decoded(&["b"], padded(1_000)), [[Scalar::String(vec![b'x'; 256])]]);
}

#[test]
fn a_definition_that_could_not_work_is_refused() {
    let error = |fields: &[&str]| Definition::new(fields).unwrap_err();
    assert_eq!(error(&[]), DefinitionError::Count);
    assert_eq!(error(&["a", "b", "c", "d"]), DefinitionError::Count);
    assert_eq!(error(&["a[]", "b[]"]), DefinitionError::SeveralArrays);
    assert_eq!(error(&[&"a".repeat(129)]), DefinitionError::TooLong(129));
    assert!(matches!(error(&["a.b.c.d.e.f.g.h.i"]), DefinitionError::TooDeep(_)));
    for path in ["", "[]", "a.", ".a", "a..b", "a[0]", "a[].b", "a[][]", "$.a"] {
        assert_eq!(error(&[path]), DefinitionError::Syntax(path.to_owned()));
    }
    for other in ["a", "a[]", "a.b"] {
        assert_eq!(error(&["a", other]), DefinitionError::Overlap("a".into(), other.into()));
    }
    assert!(index(&["a.b.c.d.e.f.g.h", "$id", "ab"]).fields().eq(["a.b.c.d.e.f.g.h", "$id", "ab"]));
}

#[test]
fn a_query_that_the_index_cannot_answer_exactly_is_refused() {
    let error = |query: Query| query.rows(&index(&["a"])).unwrap_err();
    let from_one = Query { from: Some(1.into()), ..Query::default() };
    let too_many = QueryError::TooManyFields { asked: 2, indexed: 1 };
    assert_eq!(error(Query { equal: vec![1.into()], ..from_one.clone() }), too_many);
    assert_eq!(
        error(Query { below: Some("2".into()), ..from_one.clone() }),
        QueryError::MixedTypes
    );
    assert_eq!(error(Query { prefix: Some(Vec::new()), ..from_one }), QueryError::MixedTypes);
    let long = vec![Scalar::String(vec![b'x'; 256])];
    assert_eq!(error(Query { equal: long, ..Query::default() }), QueryError::LongString(256));
}

#[test]
fn a_shortened_string_is_shown_as_a_prefix_of_its_value() {
    let term = decoded(&["a"], format!(r#"{{"a": "{}"}}"#, "€".repeat(100))).remove(0);
    assert_eq!(term[0].to_string(), format!(r#""{}""#, "€".repeat(85)));
}

#[test]
fn the_rows_of_a_value_are_bounded_together_with_their_key() {
    let value = format!(r#"{{"a": {:?}}}"#, Vec::from_iter(0..200));
    let check = |key: &[u8]| dynamo_terms::check_size([&index(&["a[]"])], key, value.as_bytes());
    assert_eq!(check(&[b'k'; 600]), Ok(()));
    assert_eq!(check(&[b'k'; 700]), Err(TooLarge::Rows(200 * 711)));
}
