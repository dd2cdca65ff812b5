//! Short functions for written histories, and for what is demanded of them.
//!
//! The members are 0, 1 and 2, the fallbacks are 0 and 1, and the key is 0 unless there are two.
//! The model judges the versions; at the end it also delivers all messages.

use crate::model::left_out::LeftOut;
use crate::model::script::Step::{DropAll, ExchangeEverywhere, Put, Read};
use crate::model::script::{Fate, History, Step, Write};
use crate::model::{Rules, play};

pub(crate) const KEY: usize = 0;
pub(crate) const OTHER_KEY: usize = 1;

/// A client that has seen nothing writes.
pub(crate) const BLIND: Write = Write {
    key: KEY,
    context: None,
    delete: false,
    expires_in: None,
    newest_wins: false,
    fate: Fate::Fine,
};
/// A client writes with the last context that was given out.
pub(crate) const NEXT: Write = Write { context: Some(0), ..BLIND };
pub(crate) const DELETE: Write = Write { delete: true, ..NEXT };

pub(crate) fn put(at: usize, write: Write) -> Step {
    Put { at, write }
}

/// A read from the members of a list.
pub(crate) fn read(members: &[usize]) -> Step {
    let members = members.iter().fold(0, |mask, member| mask | 1 << member);
    Read { key: KEY, members, fallbacks: 0, newest_wins: false, repair: false }
}

/// A version that all members have.
pub(crate) fn everywhere() -> Vec<Step> {
    vec![put(0, BLIND), ExchangeEverywhere, DropAll { to: 1 }, DropAll { to: 2 }]
}

pub(crate) fn script(parts: &[&[Step]]) -> History {
    History::calm(parts.concat())
}

/// Demands that all promises hold, and everything that they rest on.
#[track_caller]
pub(crate) fn holds(history: &History) {
    assert_eq!(play(history, Rules::KEPT), Ok(()), "with all rules");
}

/// Demands that everything holds with the rule, and that a promise is broken without it.
#[track_caller]
pub(crate) fn needs(rule: LeftOut, history: &History, violation: &str) {
    breaks(Rules::without(rule).by_promises(), history, violation);
}

/// Demands that everything holds with the rule, and that something on which a promise rests is
/// broken without it.
#[track_caller]
pub(crate) fn rests_on(rule: LeftOut, history: &History, violation: &str) {
    breaks(Rules::without(rule), history, violation);
}

#[track_caller]
fn breaks(rules: Rules, history: &History, violation: &str) {
    holds(history);
    let found = play(history, rules).expect_err("nothing shows that it is left out");
    assert!(found.contains(violation), "{found}");
}
