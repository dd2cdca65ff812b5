//! The specification: one copy of one key, which runs one call at a time.

use core::fmt;

use dynamo_types::Instant;

use super::call::{Action, Call, Condition, Life, Shown};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    pub(super) held: Option<Held>,
    /// The highest number that a version is known to have had.
    pub(super) highest: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Held {
    pub(super) value: u64,
    life: Life,
    /// Whether the version's number is `highest`. Otherwise it is higher, and no call has named it yet.
    is_numbered: bool,
}

impl State {
    pub(super) fn value(self) -> Option<u64> {
        self.held.map(|held| held.value)
    }

    fn version(self) -> Option<u64> {
        self.held.filter(|held| held.is_numbered).and(self.highest)
    }

    /// The state after the value has expired, if it may do so at `now`.
    pub(super) fn expired(self, now: Instant) -> Option<Self> {
        (self.held?.life <= Life::AtLeastUntil(now)).then_some(Self { held: None, ..self })
    }

    /// The states that `call` can leave; none if this state contradicts its answer. Only a renewal
    /// has two. A call without an answer takes effect.
    pub(super) fn after(self, call: &Call) -> [Option<Self>; 2] {
        let (has_held, shown) =
            call.answer().map_or((true, Shown::Nothing), |a| (a.has_held, a.shown));
        if !has_held {
            return [self.showing(shown).filter(|state| !state.meets(call.condition)), None];
        }
        let before = match call.condition {
            Condition::Version(number) => self.numbered(number),
            condition => self.meets(condition).then_some(self),
        };
        let Some(before) = before else { return [None, None] };
        let holding = |held| Self { held, ..before }.showing(shown);
        let written = |value, life| holding(Some(Held { value, life, is_numbered: false }));
        match (call.action, before.held) {
            (Action::Read, held) | (Action::Renew(_), held @ None) => [holding(held), None],
            (Action::Put(value, life), _) => [written(value, life), None],
            (Action::Delete, _) => [holding(None), None],
            (Action::Increment, None) => [written(1, Life::Endless), None],
            (Action::Increment, Some(held)) => {
                [written(held.value.saturating_add(1), held.life), None]
            }
            (Action::Renew(life), Some(held)) => {
                let life = life.max(held.life);
                [holding(Some(Held { life, ..held })), written(held.value, life)]
            }
        }
    }

    fn meets(self, condition: Condition) -> bool {
        match condition {
            Condition::Always => true,
            Condition::Absent => self.held.is_none(),
            Condition::Present => self.held.is_some(),
            Condition::Value(value) => self.value() == Some(value),
            Condition::Version(number) => self.version() == Some(number),
        }
    }

    /// This state with what `shown` adds to it, unless the two contradict each other.
    fn showing(self, shown: Shown) -> Option<Self> {
        match (shown, self.held) {
            (Shown::Nothing, _) | (Shown::Absent, None) => Some(self),
            (Shown::Present { value, version }, Some(held))
                if value.is_none_or(|value| value == held.value) =>
            {
                version.map_or(Some(self), |number| self.numbered(number))
            }
            _ => None,
        }
    }

    fn numbered(self, number: u64) -> Option<Self> {
        let (held, highest) = (self.held?, Some(number));
        let fits = if held.is_numbered { highest == self.highest } else { highest > self.highest };
        fits.then_some(Self { held: Some(Held { is_numbered: true, ..held }), highest })
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(held) = self.held else { return f.write_str("absent") };
        let shown = Shown::Present { value: Some(held.value), version: self.version() };
        write!(f, "{shown}{}", held.life)
    }
}
