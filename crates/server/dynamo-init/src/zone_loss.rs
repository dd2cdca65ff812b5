//! Tells the operator what the loss of a zone would do to a new cluster.

use std::collections::BTreeMap;

use dynamo_membership::Genesis;

/// A warning if the loss of one zone takes most or all copies of some keys, and a note if it takes
/// half of them. `None` if a majority always remains, and for a cluster of one node.
#[must_use]
pub fn zone_loss_advice(genesis: &Genesis) -> Option<String> {
    if genesis.members.len() == 1 {
        return None;
    }
    let zones: BTreeMap<_, _> =
        genesis.members.iter().map(|member| (member.node, member.zone.as_str())).collect();
    let layout = genesis.layout();
    let shares = layout.iter().flat_map(|(_, set)| {
        let zones = || set.iter().map(|node| zones[&node]);
        zones().map(move |zone| (zones().filter(|other| *other == zone).count(), zone))
    });
    let (held, zone) = shares.max()?;
    advice(zone, held, genesis.replication.get().into())
}

fn advice(zone: &str, held: usize, copies: usize) -> Option<String> {
    const REMEDY: &str = "use three zones with --replication 3, or two zones of at least two nodes \
                          with --replication 4";
    if held == copies {
        Some(format!(
            "warning: zone {zone} holds every copy of some keys, and its loss would destroy them; \
             {REMEDY}"
        ))
    } else if 2 * held > copies {
        Some(format!(
            "warning: zone {zone} holds {held} of the {copies} copies of some keys, so its loss \
             would stop their gets and could lose acknowledged writes; {REMEDY}"
        ))
    } else if 2 * held == copies {
        Some(format!(
            "note: zone {zone} holds half of the copies of some keys. Its loss destroys no data \
             that a majority acknowledged, but only buckets with `dynamo bucket set BUCKET --quorum \
             local` or `--degraded serve` go on serving"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::{PartitionCount, Replication};

    use super::*;
    use crate::{ClusterPlan, create};

    fn advice_for(nodes: u16, replication: u8, zones: &[&str]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let genesis = create(&ClusterPlan {
            directory: directory.path().join("cluster"),
            nodes,
            replication: Replication::new(replication).unwrap(),
            partition_count: PartitionCount::new(16).unwrap(),
            host: "127.0.0.1".parse().unwrap(),
            quic_base: 7100,
            http_base: 8100,
            zones: zones.iter().map(|zone| (*zone).to_owned()).collect(),
            name: "test".into(),
        });
        zone_loss_advice(&genesis.unwrap()).unwrap_or_default()
    }

    #[test]
    fn layouts_that_keep_a_majority_need_no_advice() {
        assert_eq!(advice_for(5, 3, &[]), "");
        assert_eq!(advice_for(6, 3, &["a", "b", "c"]), "");
        assert_eq!(advice_for(1, 1, &[]), "");
    }

    #[test]
    fn the_advice_names_the_zone_that_holds_too_much() {
        for (advice, expected) in [
            (advice_for(3, 3, &["a"]), "warning: zone a holds every copy"),
            (advice_for(3, 3, &["a", "b"]), "warning: zone a holds 2 of the 3 copies"),
            (advice_for(4, 4, &["a", "a", "a", "b"]), "warning: zone a holds 3 of the 4 copies"),
            (advice_for(6, 4, &["a", "b"]), "note: zone b holds half"),
        ] {
            assert!(advice.starts_with(expected), "{advice}");
        }
    }
}
