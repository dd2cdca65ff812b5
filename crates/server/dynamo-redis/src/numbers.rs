//! Reads and writes numbers as Redis 7.0 does, which follows C's `strtod` and `%.17g`.

use dynamo_datatypes::Score;

/// The significant digits of a score in a reply.
const DIGITS: i32 = 17;

/// Reads a score. A number that overflows or underflows is refused.
pub(crate) fn score(text: &[u8]) -> Option<Score> {
    let text = str::from_utf8(text).ok()?;
    let number: f64 = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let is_nonzero = mantissa.contains(|digit| ('1'..='9').contains(&digit));
    let is_out_of_range = is_nonzero && (number == 0.0 || number.is_infinite());
    Score::new(number).filter(|_| !is_out_of_range)
}

/// Reads one end of a range of scores, where Redis is less strict.
pub(crate) fn score_bound(text: &[u8]) -> Option<Score> {
    if text.is_empty() {
        return Score::new(0.0);
    }
    Score::new(str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()?)
}

/// Reads a cursor of `SCAN`. As with `strtoul`, a negative number wraps around.
pub(crate) fn cursor(text: &[u8]) -> Option<u64> {
    match str::from_utf8(text).ok()? {
        "" => Some(0),
        text if text.starts_with("-+") => None,
        text => match text.strip_prefix('-') {
            Some(digits) => digits.parse().ok().map(u64::wrapping_neg),
            None => text.parse().ok(),
        },
    }
}

/// Writes a score with 17 significant digits, without trailing zeros.
pub(crate) fn score_text(score: Score) -> String {
    let number = score.get();
    // Most scores are whole, and an integer is written many times faster.
    if number.fract() == 0.0 && (1.0..1e15).contains(&number.abs()) {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.16e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        // Only `inf` and `-inf` have no exponent.
        return scientific;
    };
    let exponent: i32 = exponent.parse().expect("the standard library writes an integer");
    match usize::try_from(DIGITS - 1 - exponent) {
        Ok(decimals) if exponent >= -4 => without_zeros(&format!("{number:.decimals$}")).to_owned(),
        _ => format!("{}e{exponent:+03}", without_zeros(mantissa)),
    }
}

/// Writes a score for `ZSCAN`, where Redis shows whole numbers up to 2^62 without an exponent.
pub(crate) fn scanned_score_text(score: Score) -> String {
    let number = score.get();
    let is_large_integer = (1e17..=(1_u64 << 62) as f64).contains(&number.abs());
    if is_large_integer { format!("{number:.0}") } else { score_text(score) }
}

fn without_zeros(decimal: &str) -> &str {
    if decimal.contains('.') {
        decimal.trim_end_matches('0').trim_end_matches('.')
    } else {
        decimal
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn scores_are_written_as_printf_writes_them() {
        for (given, written) in [
            ("1", "1"),
            ("-0", "-0"),
            ("100", "100"),
            ("0.1", "0.10000000000000001"),
            ("0.0001", "0.0001"),
            ("0.00001", "1.0000000000000001e-05"),
            ("1e16", "10000000000000000"),
            ("1e17", "1e+17"),
            ("1e300", "1.0000000000000001e+300"),
            ("-Infinity", "-inf"),
        ] {
            assert_eq!(score_text(score(given.as_bytes()).unwrap()), written);
        }
    }

    #[test]
    fn only_the_end_of_a_range_may_be_empty_or_out_of_range() {
        for text in ["", " 1", "1e999", "1e-999"].map(str::as_bytes) {
            assert!(score(text).is_none() && score_bound(text).is_some());
        }
        for text in ["nan", "1 ", "x"].map(str::as_bytes) {
            assert!(score(text).is_none() && score_bound(text).is_none());
        }
    }

    proptest! {
        #[test]
        fn a_written_score_is_read_back(number: f64) {
            let written = Score::new(number).unwrap();
            prop_assert_eq!(score(score_text(written).as_bytes()), Some(written));
        }
    }
}
