//! The reasons for which a check lets a finding pass. Each is an exception in `docs/use/guarantees.md`, and
//! a run reports how often it was used.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Reports name each excuse with this prefix.
pub const PREFIX: &str = "excused: ";

/// An exception to the promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excuse {
    /// The name in reports.
    pub name: &'static str,
    /// The words of the guarantees that allow it.
    pub sentence: &'static str,
}

macro_rules! excuses {
    ($($constant:ident: $name:literal, $sentence:literal;)*) => {
        $(
            #[doc = $sentence]
            pub const $constant: Excuse =
                Excuse { name: concat!("excused: ", $name), sentence: $sentence };
        )*
        /// All excuses.
        pub const ALL: &[Excuse] = &[$($constant),*];
    };
}

excuses! {
    DISKS_LOST: "copies destroyed",
        "An acknowledged write survives while fewer than `w` of the disks that acknowledged it are destroyed.";
    SENT_AGAIN: "the application sent it again",
        "If no replica that remembers the first attempt answers in time, the retry becomes a second write.";
    OLD_FORMAT: "below format 5",
        "Below format 5, the second attempt is treated as if the application had retried the write.";
    BEFORE_TIME_LIMITS: "below format 7",
        "Below format 7, a delayed attempt or hint can win against a later write in a last-write-wins bucket.";
    CLOCK_ERROR: "clock error",
        "If the nodes' clocks differ, an earlier write can win against a later one.";
    TWIN_UNKNOWN: "a read before the twins had met",
        "If a client overwrites the first duplicate, reads can still return the second until it reaches a replica that [remembers](#retries) the first.";
    OVERWROTE_TWICE: "a SET or DEL ran twice",
        "A plain `SET` or `DEL` may run on both coordinators";
    LATE_HINT: "a very late hint or an outdated copy", "A very late hint can undo a removal.";
}

/// How often each excuse was used.
#[derive(Debug, Default)]
pub struct UsedExcuses(Mutex<BTreeMap<Excuse, u64>>);

impl UsedExcuses {
    /// Counts an excuse if it `applies`, and returns that. Call it only for a finding.
    pub fn allow(&self, excuse: Excuse, applies: bool) -> bool {
        if applies {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(excuse).or_default() += 1;
        }
        applies
    }

    /// The name of each excuse that was used, with its count.
    #[must_use]
    pub fn counts(&self) -> Vec<(&'static str, u64)> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.iter().map(|(excuse, count)| (excuse.name, *count)).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_excuse_stands_in_the_guarantees() {
        let page = include_str!("../../../../docs/use/guarantees.md");
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        for excuse in super::ALL {
            assert!(page.contains(excuse.sentence), "{excuse:?}");
            assert!(excuse.name.starts_with(super::PREFIX));
        }
    }
}
