//! **A site reads its own writes** (protocol rule 9): if a put and a later get of its key both had a
//! local quorum in one zone, the get shows the put or what replaced it. After such a delete, the
//! get shows nothing that the delete covered.
//!
//! Exempt are keys whose partition was transferred, and writes
//! whose copies [a fault may have cost](Evidence::replicas_must_keep).

use super::Violation;
use super::no_false_overwrite::{deletes_of, shows};
use crate::evidence::Evidence;
use crate::history::{WriteKind, seconds};

/// The check's name.
pub const NAME: &str = "local_reads_see_local_writes";

/// Looks at every pair of a local write and a later local read in the same zone.
///
/// # Errors
/// The first read that does not reflect its write.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for (id, write, receipt) in evidence.history.acknowledged() {
        let Some(zone) = evidence.local_writes.get(&id) else { continue };
        if !evidence.replicas_must_keep(write, receipt) || evidence.moved_keys.contains(&write.key)
        {
            continue;
        }
        let deletes = deletes_of(evidence, write.key);
        for (index, _) in evidence.local_reads.iter().filter(|(_, of_read)| *of_read == zone) {
            let read = &evidence.history.reads[*index];
            if read.key != write.key || write.ended.is_none_or(|ended| ended >= read.invoked) {
                continue;
            }
            checked += 1;
            let is_reflected = if write.kind == WriteKind::Value {
                shows(evidence, read, id, &deletes) || evidence.may_have_expired(write, read.ended)
            } else {
                !read.writes().any(|value| {
                    evidence.surely_descends(id, value)
                        && !evidence.may_take_effect_twice(value)
                        && !evidence.may_show_twin(value)
                })
            };
            if !is_reflected {
                let detail = format!(
                    "a local read via {} at {} shows {:?}, although {id} had a local quorum in \
                     {zone} before it",
                    read.host,
                    seconds(read.invoked),
                    read.values
                );
                return Err(Violation::at_key(NAME, write.key, detail));
            }
        }
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::super::examples::Example;
    use super::*;

    #[test]
    fn only_a_read_in_the_zone_of_the_write_must_reflect_it() {
        for (deletes, zone, is_broken) in
            [(false, "a", true), (true, "a", true), (false, "b", false)]
        {
            let mut example = Example::new();
            let old = example.acknowledged(&[]);
            let new = if deletes { example.deleted(&[old]) } else { example.acknowledged(&[old]) };
            example.read(&[old]);
            let mut evidence = example.evidence(&[new]);
            evidence.local_writes.insert(new, "a".into());
            evidence.local_reads.insert(0, zone.into());
            assert_eq!(check(&evidence).is_err(), is_broken, "{deletes} {zone}");
        }
    }
}
