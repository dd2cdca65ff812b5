//! Numbers, durations and lists, written for people.

/// A sentence names this many nodes and counts the others, so that it stays one line.
const NAMES_MAX: usize = 3;

/// `1,024`.
pub fn number(value: u64) -> String {
    match value {
        ..1000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1000), value % 1000),
    }
}

/// `1 write`, `46 writes`.
pub fn count(value: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(value), if value == 1 { "" } else { "s" })
}

/// `0`, `12.1`, `1,200`.
pub fn decimal(value: f64) -> String {
    if value == 0.0 || value >= 100.0 {
        number(value.round() as u64)
    } else {
        format!("{value:.1}")
    }
}

/// Bytes as gigabytes, without the unit.
pub fn gigabytes(bytes: u64) -> String {
    decimal(bytes as f64 / 1e9)
}

/// `0.5 kB`, `12.1 MB`, `1.2 GB`.
pub fn byte_size(bytes: f64) -> String {
    let (unit, name) = match bytes {
        ..1e6 => (1e3, "kB"),
        1e6..1e9 => (1e6, "MB"),
        _ => (1e9, "GB"),
    };
    format!("{} {name}", decimal(bytes / unit))
}

/// A share in percent. Rounding never gives 0 or 100.
pub fn percent(part: u64, all: u64) -> u64 {
    match part {
        0 => 0,
        _ if part >= all => 100,
        _ => ((part as f64 * 100.0 / all as f64).round() as u64).clamp(1, 99),
    }
}

/// `43 s`, `12 min`, `5 h`, `3 days`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// A setting in the largest unit that keeps it exact: `1,500 ms`, `90 min`, `7 days`.
pub fn exact_duration(milliseconds: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    match units.into_iter().find(|(unit, _)| milliseconds > 0 && milliseconds.is_multiple_of(*unit))
    {
        Some((unit, "day")) => count(milliseconds / unit, "day"),
        Some((unit, name)) => format!("{} {name}", number(milliseconds / unit)),
        None => format!("{} ms", number(milliseconds)),
    }
}

/// A key or an object's name, in which only invisible characters stay escaped. The `Display` of those types also
/// escapes quotes and backslashes.
pub fn readable(name: &impl std::fmt::Display) -> String {
    let escaped = name.to_string();
    let (mut text, mut rest) = (String::new(), escaped.chars().peekable());
    while let Some(character) = rest.next() {
        let visible = rest.next_if(|next| character == '\\' && matches!(next, '\'' | '"' | '\\'));
        text.push(visible.unwrap_or(character));
    }
    text
}

/// `a`, `a and b`, `a, b, c and 7 more`.
pub fn list(names: &[impl AsRef<str>]) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match &names[..] {
        [] | [_] => names.concat(),
        [first @ .., last] if first.len() <= NAMES_MAX => {
            format!("{} and {last}", first.join(", "))
        }
        _ => format!("{} and {} more", names[..NAMES_MAX].join(", "), names.len() - NAMES_MAX),
    }
}

/// Names with the predicate that suits their number: `a is down`, `a and b are down`.
pub fn clause(names: &[impl AsRef<str>], singular: &str, plural: &str) -> String {
    format!("{} {}", list(names), if names.len() == 1 { singular } else { plural })
}

/// Sorts `node-9` before `node-10`.
pub fn natural_order(name: &str) -> (&str, usize, &str) {
    (name.trim_end_matches(|c: char| c.is_ascii_digit()), name.len(), name)
}
