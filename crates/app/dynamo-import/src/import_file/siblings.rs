//! Gathers the numbered lines of each key into one object, wherever they are in the file.
//!
//! Numbered lines are held until the file ends. A line without a number, or a second line with the
//! number 0, begins a new object, which replaces the earlier one.

use std::collections::BTreeMap;

use dynamo_bulk::ndjson::Line;
use dynamo_client::Key;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use super::{Entry, Object};

/// Bytes of held lines. Few keys of a bucket have siblings, so this suffices for large exports.
/// Beyond it the held objects are released, and only objects that have their line 0 are accepted.
pub(super) const HELD_BYTES_MAX: usize = 128 << 20;
/// What a held line costs besides its key and value.
const LINE_OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Siblings {
    /// The object of the latest line, if that had no number. The next line may be its sibling 1.
    unnumbered: Option<Object>,
    held: BTreeMap<Key, Held>,
    held_bytes: usize,
    held_bytes_max: usize,
    has_overflowed: bool,
}

struct Held {
    object: Object,
    has_zero: bool,
    bytes: usize,
}

impl Siblings {
    pub(super) fn new(held_bytes_max: usize) -> Self {
        Self { held_bytes_max, ..Self::default() }
    }

    /// Takes a line, and appends the objects that are now complete to `done`.
    pub(super) fn add(&mut self, line: u64, parsed: Line, done: &mut Vec<Entry>) {
        let Line { key, value, sibling } = parsed;
        match self.unnumbered.take() {
            Some(last) if last.key == key && sibling > Some(0) => self.hold(last, true),
            last => done.extend(last.map(Entry::Object)),
        }
        let is_replaced = |held: &Held| sibling.is_none_or(|number| number == 0 && held.has_zero);
        if self.held.get(&key).is_some_and(is_replaced)
            && let Some(held) = self.held.remove(&key)
        {
            self.release(held, done);
        }
        if self.held_bytes > self.held_bytes_max {
            self.has_overflowed = true;
            // The lines of the current key may go on.
            let current = self.held.remove_entry(&key);
            self.finish(done);
            self.held.extend(current);
        }
        let object = Object { line, key, values: vec![value] };
        match sibling {
            Some(number) => self.hold(object, number == 0),
            None => self.unnumbered = Some(object),
        }
    }

    /// Appends all remaining objects to `done`.
    pub(super) fn finish(&mut self, done: &mut Vec<Entry>) {
        done.extend(self.unnumbered.take().map(Entry::Object));
        while let Some((_, held)) = self.held.pop_first() {
            self.release(held, done);
        }
    }

    fn hold(&mut self, mut part: Object, is_zero: bool) {
        let bytes = part.value_bytes() + part.key.as_bytes().len() + LINE_OVERHEAD_BYTES;
        let values = std::mem::take(&mut part.values);
        let held = self.held.entry(part.key.clone()).or_insert(Held {
            object: part,
            has_zero: false,
            bytes: 0,
        });
        held.has_zero |= is_zero;
        // Past this size the object is refused in any case, so further values need no memory.
        if held.bytes <= 2 * OBJECT_BYTES_MAX {
            held.object.values.extend(values);
            held.bytes += bytes;
            self.held_bytes += bytes;
        }
    }

    fn release(&mut self, held: Held, done: &mut Vec<Entry>) {
        self.held_bytes -= held.bytes;
        let line = held.object.line;
        done.push(if held.bytes > 2 * OBJECT_BYTES_MAX || held.object.value_bytes() > OBJECT_BYTES_MAX {
            let max = OBJECT_BYTES_MAX >> 20;
            Entry::Bad(format!("line {line}: the key's siblings exceed {max} MiB; merge them"))
        } else if self.has_overflowed && !held.has_zero {
            Entry::Bad(format!(
                "line {line}: the key's siblings are too far apart; sort the file by key and import it again"
            ))
        } else {
            Entry::Object(held.object)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_bulk::ndjson::Value;

    /// Gathers lines such as `a1`, sibling 1 of the key `a`. A refused object is `!`.
    fn gathered(held_bytes_max: usize, lines: &str) -> String {
        let (mut siblings, mut done) = (Siblings::new(held_bytes_max), Vec::new());
        for text in lines.split(' ') {
            let key = Key::new(text[..1].to_owned()).unwrap();
            let value = Value { bytes: text.to_owned().into(), content_type: "".into() };
            siblings.add(1, Line { key, value, sibling: text[1..].parse().ok() }, &mut done);
        }
        siblings.finish(&mut done);
        assert_eq!(siblings.held_bytes, 0);
        let shown = |entry: &Entry| {
            let Entry::Object(object) = entry else { return "!".to_owned() };
            object.values.iter().map(|value| str::from_utf8(&value.bytes).unwrap()).collect()
        };
        done.iter().map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn numbered_lines_are_one_object_until_the_key_begins_again() {
        for (lines, objects) in [
            ("a1 b c0 a0 c1", "b a1a0 c0c1"),
            ("a a1 b b", "b b aa1"),
            ("a0 a1 a", "a0a1 a"),
            ("a a0 a1 a0 a1", "a a0a1 a0a1"),
        ] {
            assert_eq!(gathered(HELD_BYTES_MAX, lines), objects);
        }
    }

    #[test]
    fn past_the_bound_adjacent_siblings_are_kept_and_scattered_ones_refused() {
        assert_eq!(gathered(0, "a0 a1 b1 b0 c"), "a0a1 b1b0 c");
        assert_eq!(gathered(0, "a0 b a1"), "a0 b !");
    }

    #[test]
    fn a_key_with_endless_siblings_is_refused() {
        assert_eq!(gathered(HELD_BYTES_MAX, &("a1 ".repeat(140_000) + "b")), "b !");
    }
}
