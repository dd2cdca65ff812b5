//! Terms against the order and the conditions of plain values.

use std::cmp::Ordering;

use dynamo_terms::{Number, Query, STRING_BYTES_MAX};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;

/// Integers near the powers of two, where doubles become sparse or a type ends.
fn integer() -> impl Strategy<Value = i128> {
    let near = (prop_oneof![0..3u32, 52..55u32, 62..65u32], -2_100..2_100i128, any::<bool>());
    near.prop_map(|(power, offset, is_negative)| {
        let value = ((1 << power) + offset) * if is_negative { -1 } else { 1 };
        value.clamp(i64::MIN.into(), u64::MAX.into())
    })
}

fn double() -> impl Strategy<Value = f64> {
    let finite = any::<u64>().prop_map(f64::from_bits).prop_filter("finite", |it| it.is_finite());
    prop_oneof![
        finite,
        integer().prop_map(|it| it as f64),
        integer().prop_map(|it| it as f64 / 2.0)
    ]
}

/// Few distinct values, so that they often tie or are prefixes of each other. Some strings are shortened.
fn scalar() -> impl Strategy<Value = Scalar> {
    let string = (prop_oneof![3 => Just(0), 1 => 254..257usize], "[\\x00\\x01aé]{0,2}");
    prop_oneof![
        1 => any::<bool>().prop_map(Scalar::from),
        1 => (-2..3i64).prop_map(Scalar::from),
        3 => string.prop_map(|(padding, end)| ("a".repeat(padding) + &end).as_str().into()),
    ]
}

fn json(scalar: &Scalar) -> String {
    match scalar {
        Scalar::Boolean(value) => value.to_string(),
        Scalar::Number(number) => number.to_string(),
        Scalar::String(bytes) => {
            let units = str::from_utf8(bytes).unwrap().encode_utf16();
            format!("\"{}\"", String::from_iter(units.map(|unit| format!("\\u{unit:04x}"))))
        }
    }
}

fn row([a, b]: &[Scalar; 2], key: &[u8]) -> Vec<u8> {
    let value = format!(r#"{{"b":{},"a":{}}}"#, json(b), json(a));
    [&terms_of(&["a", "b"], value)[0], key].concat()
}

fn shortened(mut scalar: Scalar, bytes_max: usize) -> Scalar {
    if let Scalar::String(bytes) = &mut scalar {
        bytes.truncate(bytes_max);
    }
    scalar
}

fn number_term(text: String) -> Term {
    terms_of(&["a"], format!(r#"{{"a":{text}}}"#)).remove(0)
}

fn matches(query: &Query, scalars: &[Scalar]) -> bool {
    let next = || &scalars[query.equal.len()];
    let is_like = |bound| std::mem::discriminant(bound) == std::mem::discriminant(next());
    scalars.starts_with(&query.equal)
        && query.from.iter().all(|from| is_like(from) && next() >= from)
        && query.below.iter().all(|below| is_like(below) && next() < below)
        && query
            .prefix
            .iter()
            .all(|it| matches!(next(), Scalar::String(all) if all.starts_with(it)))
}

proptest! {
    #[test]
    fn numbers_sort_by_their_exact_values(i in integer(), j in integer(), x in double(), y in double()) {
        let [term_i, term_j] = [i, j].map(|it| number_term(it.to_string()));
        let [term_x, term_y] = [x, y].map(|it| number_term(format!("{it:e}")));
        prop_assert_eq!(term_i.cmp(&term_j), i.cmp(&j));
        prop_assert_eq!(Some(term_x.cmp(&term_y)), x.partial_cmp(&y));
        let by_fraction = if x.floor() < x { Ordering::Less } else { Ordering::Equal };
        prop_assert_eq!(term_i.cmp(&term_x), i.cmp(&(x.floor() as i128)).then(by_fraction));
    }

    #[test]
    fn a_number_reads_back_from_its_text_and_its_term(i in integer(), x in double()) {
        let exact = i64::try_from(i).map_or_else(|_| Number::from(i as u64), Number::from);
        prop_assert_eq!(exact.to_integer(), Some(i));
        for number in [exact, Number::from_f64(x).unwrap()] {
            prop_assert_eq!(decoded(&["a"], format!(r#"{{"a":{number}}}"#)), [[Scalar::Number(number)]]);
        }
    }

    #[test]
    fn rows_sort_by_their_scalars_and_then_by_key(rows in vec(([scalar(), scalar()], vec(any::<u8>(), 0..2)), 2..30)) {
        let mut encoded = Vec::from_iter(rows.iter().map(|(scalars, key)| row(scalars, key)));
        let mut expected = Vec::from_iter(rows.iter().map(|(scalars, key)| {
            (scalars.clone().map(|it| shortened(it, STRING_BYTES_MAX)).to_vec(), &key[..])
        }));
        encoded.sort();
        expected.sort();
        let found = Vec::from_iter(encoded.iter().map(|it| index(&["a", "b"]).split(it).unwrap()));
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn a_range_holds_exactly_the_rows_whose_whole_values_match(
        equal in vec(scalar(), 0..3),
        bounds in [option::of(scalar()), option::of(scalar())],
        prefix in option::weighted(0.3, "[\\x00a]{0,2}"),
        values in vec([scalar(), scalar()], 40),
    ) {
        let short = |scalar| shortened(scalar, STRING_BYTES_MAX - 1);
        let mut query = Query { equal: equal.iter().cloned().map(short).collect(), ..Query::default() };
        if equal.len() < 2 {
            [query.from, query.below] = bounds.map(|it| it.map(short));
            query.prefix = prefix.map(String::into_bytes);
        }
        let range = match query.rows(&index(&["a", "b"])) {
            Err(dynamo_terms::QueryError::MixedTypes) => return Ok(()),
            range => range.unwrap(),
        };
        prop_assert!(range.start <= range.end);
        for (number, mut scalars) in values.into_iter().enumerate() {
            let fixed = equal.len().min(number % 3);
            scalars[..fixed].clone_from_slice(&equal[..fixed]);
            for key in [&b""[..], b"\0", b"\xff\xff"] {
                prop_assert_eq!(range.contains(&row(&scalars, key)), matches(&query, &scalars), "{:?}", scalars);
            }
        }
    }

    #[test]
    fn a_damaged_term_is_refused_or_is_the_term_of_another_value(
        scalar in prop_oneof![scalar(), double().prop_map(|it| Scalar::Number(Number::from_f64(it).unwrap()))],
        (at, byte) in any::<(usize, u8)>(),
    ) {
        let mut term = terms_of(&["a"], format!(r#"{{"a":{}}}"#, json(&scalar))).remove(0);
        let at = at % term.len();
        prop_assert_eq!(index(&["a"]).split(&term[..at]), None);
        term[at] = byte;
        if let Some((equal, _)) = index(&["a"]).split(&term)
            && let Ok(range) = (Query { equal, ..Query::default() }).rows(&index(&["a"]))
        {
            prop_assert!(term.starts_with(&range.start));
        }
    }
}
