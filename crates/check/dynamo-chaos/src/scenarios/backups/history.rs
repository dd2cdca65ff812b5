//! The states that the client saw, and which of them a backup may contain.
//!
//! The manual promises that a backup holds each key as one read returned it during the run, and that
//! it includes every write that a majority acknowledged before the run. The client changes each item
//! sequentially. The valid states are therefore the last one from before the run, and those of the
//! changes that overlap the run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde_json::Value;

/// Something that a backup saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Settings(&'static str),
    /// A bucket, and the number of a key.
    Object(&'static str, usize),
}

/// The state of each item: the JSON of a bucket's settings, or an array of an object's siblings. An
/// absent object has an empty array.
pub(super) type Contents = BTreeMap<Item, Value>;

/// A time span, measured from the start of the scenario.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) began: Duration,
    pub(super) ended: Duration,
}

#[derive(Debug)]
struct Change {
    span: Span,
    state: Value,
}

/// The changes of each item, oldest first. The plan bounds them to about a thousand in total.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<Item, Vec<Change>>);

/// The result of comparing one restore with the history.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// Each item with an invalid state, and a description.
    pub(super) wrong: Vec<(Item, String)>,
    /// How many items changed during the backup.
    pub(super) concurrent: u64,
}

impl History {
    /// Records that the item took this state at some moment of the span.
    pub(super) fn record(&mut self, item: Item, span: Span, state: Value) {
        self.0.entry(item).or_default().push(Change { span, state });
    }

    pub(super) fn current(&self, item: Item) -> Option<&Value> {
        Some(&self.0.get(&item)?.last()?.state)
    }

    /// Compares the restored contents of a backup that ran during this span.
    pub(super) fn compare(&self, backup: Span, restored: &Contents) -> Comparison {
        let mut comparison = Comparison::default();
        for (item, changes) in &self.0 {
            let earlier = changes.partition_point(|change| change.span.ended < backup.began);
            let started = changes.partition_point(|change| change.span.began <= backup.ended);
            let valid = &changes[earlier.saturating_sub(1)..started];
            comparison.concurrent += u64::from(valid.len() > 1);
            let found = restored.get(item);
            if !valid.iter().any(|change| Some(&change.state) == found) {
                let valid = Vec::from_iter(valid.iter().map(|change| change.state.to_string()));
                let (found, valid) = (found.unwrap_or(&Value::Null), valid.join(" or "));
                let text = format!("{item}: restored {found}, but the cluster held {valid}");
                comparison.wrong.push((*item, text));
            }
        }
        comparison
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings(bucket) => write!(f, "settings of {bucket}"),
            Self::Object(bucket, key) => write!(f, "{bucket}/{key}"),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (item, changes) in &self.0 {
            writeln!(f, "{item}")?;
            for Change { span, state } in changes {
                let [began, ended] = [span.began, span.ended].map(|time| time.as_secs_f64());
                writeln!(f, "{began:>8.3} to {ended:>8.3} s: {state}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: Item = Item::Object("carts", 0);

    fn span(began: u64, ended: u64) -> Span {
        Span { began: Duration::from_secs(began), ended: Duration::from_secs(ended) }
    }

    /// Change number `n` lasts from second `10 * n` to second `10 * n + 2`.
    fn history(item: Item, states: &[Value]) -> History {
        let mut history = History::default();
        for (number, state) in (0..).zip(states) {
            history.record(item, span(10 * number, 10 * number + 2), state.clone());
        }
        history
    }

    fn accepts(history: &History, backup: Span, state: &Value) -> bool {
        history.compare(backup, &[(KEY, state.clone())].into()).wrong.is_empty()
    }

    #[test]
    fn only_the_last_earlier_state_and_overlapping_changes_are_valid() {
        let states = ["a", "b", "c", "d"].map(|value| json!([value]));
        let history = history(KEY, &states);
        for (backup, expected) in [
            (span(13, 19), [false, true, false, false]),
            (span(11, 19), [true, true, false, false]),
            (span(13, 21), [false, true, true, false]),
            (span(5, 25), [true, true, true, false]),
            (span(40, 41), [false, false, false, true]),
        ] {
            let accepted = states.each_ref().map(|state| accepts(&history, backup, state));
            assert_eq!(accepted, expected, "{backup:?}");
        }
    }

    #[test]
    fn a_key_may_be_missing_during_its_creation_or_deletion_but_not_during_an_overwrite() {
        let history = history(KEY, &[json!([]), json!(["a"]), json!(["b"]), json!([])]);
        let backups = [span(9, 13), span(19, 23), span(29, 33)];
        let accepted = backups.map(|backup| accepts(&history, backup, &json!([])));
        assert_eq!(accepted, [true, false, true]);
        assert!(!accepts(&history, span(33, 34), &json!(["b"])), "a deleted value returned");
    }

    #[test]
    fn a_backup_after_a_revert_must_not_keep_the_lost_delete() {
        let history = history(KEY, &[json!(["a"]), json!([]), json!(["a"])]);
        let comparison = history.compare(span(23, 24), &[(KEY, json!([]))].into());
        let text = r#"carts/0: restored [], but the cluster held ["a"]"#;
        assert_eq!(comparison.wrong, [(KEY, text.to_owned())]);
    }

    #[test]
    fn a_lost_sibling_a_duplicate_or_another_expiry_is_wrong() {
        let sibling = |value, expiry| json!({ "value": value, "expires_at": expiry });
        let (a, b) = (sibling("a", 1), sibling("b", 1));
        let history = history(KEY, &[json!([a, b])]);
        assert!(accepts(&history, span(3, 4), &json!([a, b])));
        for wrong in [json!([a]), json!([a, b, b]), json!([a, sibling("b", 2)])] {
            assert!(!accepts(&history, span(3, 4), &wrong), "{wrong}");
        }
    }

    #[test]
    fn outdated_or_unread_settings_are_wrong() {
        let item = Item::Settings("carts");
        let states = [json!({ "expiry_ms": 60_000 }), json!({ "expiry_ms": null })];
        let history = history(item, &states);
        for restored in [Contents::from([(item, states[0].clone())]), Contents::new()] {
            let comparison = history.compare(span(13, 14), &restored);
            assert_eq!((comparison.wrong.len(), comparison.concurrent), (1, 0));
        }
        let comparison = history.compare(span(11, 14), &[(item, states[0].clone())].into());
        assert_eq!((comparison.wrong.len(), comparison.concurrent), (0, 1));
    }
}
