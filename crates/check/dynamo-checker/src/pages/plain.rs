//! Applies the rules for gets to the plain keys of a page.

use super::{Page, Query, pages_about};
use crate::evidence::Evidence;
use crate::history::{KeyIndex, Outcome, Read, WriteId, WriteKind};
use crate::invariants::Violation;
use crate::invariants::no_false_overwrite::{deletes_of, shows};

/// Returns the number of pages that had to reflect a write to this key.
pub(super) fn check(evidence: &Evidence, key: KeyIndex) -> Result<u64, Violation> {
    let name = &evidence.history.key(key).name;
    let puts = evidence.history.writes_to(key).filter(|(_, write)| write.kind == WriteKind::Value);
    let (mut puts, mut deletes) =
        (Vec::from_iter(puts.map(|(id, _)| id)), deletes_of(evidence, key));
    // The latest writes usually decide, so the searches start there.
    puts.reverse();
    deletes.reverse();
    let mut checked = 0;
    for (page, is_listed) in pages_about(evidence, name) {
        let get =
            ImpliedGet { evidence, read: empty_read(page, key), puts: &puts, deletes: &deletes };
        let finding = if is_listed {
            let finding = || format!("lists {name}, which has no value");
            (!get.may_find_value()).then(finding)
        } else {
            get.missed_put().map(|put| format!("omits {name} despite {put}"))
        };
        if let Some(finding) = finding {
            return Err(Violation { key: Some(key), ..page.violation(&finding) });
        }
        checked += u64::from(puts.iter().chain(&deletes).any(|write| get.must_reflect(*write)));
    }
    Ok(checked)
}

fn empty_read(page: &Page, key: KeyIndex) -> Read {
    let Query { client, host, r, invoked, .. } = page.query;
    let (strict, ended) = (page.knows_settings, page.ended);
    Read {
        key,
        client,
        host,
        r,
        strict,
        invoked,
        ended,
        values: Vec::new(),
        after_convergence: false,
    }
}

/// The get of one key that a page stands for, with the writes to that key.
struct ImpliedGet<'a> {
    evidence: &'a Evidence,
    read: Read,
    puts: &'a [WriteId],
    deletes: &'a [WriteId],
}

impl ImpliedGet<'_> {
    fn must_reflect(&self, id: WriteId) -> bool {
        let write = self.evidence.history.write(id);
        matches!(write.outcome, Outcome::Acknowledged(receipt)
            if self.evidence.must_reflect(&self.read, write, receipt))
    }

    /// A put that rules out an answer without values.
    fn missed_put(&self) -> Option<WriteId> {
        let Self { evidence, read, .. } = self;
        self.puts.iter().copied().find(|put| {
            self.must_reflect(*put)
                && !evidence.may_have_expired(evidence.history.write(*put), read.ended)
                && !shows(evidence, read, *put, self.deletes)
        })
    }

    fn may_find_value(&self) -> bool {
        let Self { evidence, read, .. } = self;
        // A put that never reached a disk or a replica would otherwise excuse every later page.
        let mut applied = self.puts.iter().copied().filter(|put| {
            evidence.history.write(*put).invoked <= read.ended && evidence.minted.contains_key(put)
        });
        let is_deleted = |put| {
            self.deletes
                .iter()
                .any(|it| evidence.surely_descends(*it, put) && self.must_reflect(*it))
        };
        let may_return = |put| {
            evidence.may_take_effect_twice(put)
                || evidence.is_replacement_forgotten(put, read.ended)
                || evidence.may_show_twin(put)
        };
        !applied.clone().all(is_deleted) || applied.any(may_return)
    }
}
