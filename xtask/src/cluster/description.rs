//! The description of a local cluster: `cluster.json` in its directory.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

use super::sites::Sites;

pub(super) const HTTP_BASE: u16 = 8100;
const REDIS_BASE: u16 = 6400;

/// A cluster's sizes and addresses, and the nodes that were added or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Description {
    /// How many nodes it was made with, numbered from 1.
    pub(super) nodes: u32,
    /// How many nodes were added since, with the numbers that follow.
    #[serde(default)]
    pub(super) added: u32,
    /// Former members. Their directories stay.
    #[serde(default)]
    pub(super) removed: BTreeSet<u32>,
    /// Replicas of each partition.
    pub(super) replication: u32,
    /// Partitions of the ring, a power of two.
    pub(super) partitions: u32,
    /// The address that all nodes bind.
    pub(super) host: IpAddr,
    /// Node `i` listens for peers and native clients on this port plus `i`.
    pub(super) quic_base: u16,
    /// Node `i` serves HTTP on this port plus `i`.
    pub(super) http_base: u16,
    /// Node `i` serves Redis clients on this port plus `i`, if the user has chosen a base.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redis_base: Option<u16>,
    /// Whether the nodes serve HTTPS instead.
    #[serde(default)]
    pub(super) https: bool,
    /// The sites, if a proxy stands between the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sites: Option<Sites>,
    /// Whether `dynamo-node init` has succeeded. Until then, files may be missing.
    pub(super) complete: bool,
    /// The programs that the last `up` ran. Older files name none.
    #[serde(flatten)]
    pub(super) programs: Option<Programs>,
}

/// Where the nodes' programs come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Programs {
    /// Built from the workspace with this Cargo profile.
    Profile(String),
    /// Taken from this directory.
    Binaries(PathBuf),
}

impl Default for Programs {
    fn default() -> Self {
        Self::Profile(crate::programs::RELEASE.to_owned())
    }
}

impl Description {
    /// Refuses impossible sizes and ports before any file is created.
    pub(super) fn check(&self) -> Result<()> {
        let Self { replication, partitions, .. } = *self;
        let (made_with, nodes) = (self.nodes, self.total());
        if !(1..=7).contains(&replication) {
            bail!("--replication is 1 to 7, not {replication}");
        }
        if made_with < replication {
            bail!(
                "{made_with} nodes cannot hold {replication} replicas on distinct nodes; give at \
                 least --nodes {replication}, or a smaller --replication"
            );
        }
        if !partitions.is_power_of_two() {
            bail!("--partitions is a power of two, not {partitions}");
        }
        let redis = self.redis_base.map(|base| ("--redis-base", base));
        let bases = [("--quic-base", self.quic_base), ("--http-base", self.http_base)];
        for (option, base) in bases.into_iter().chain(redis) {
            if u32::from(base) + nodes > u32::from(u16::MAX) {
                bail!("{option} {base} leaves no ports for {nodes} nodes");
            }
        }
        let apart = u32::from(self.quic_base.abs_diff(self.http_base));
        // QUIC is UDP and HTTP is TCP, so equal ports would work, and would confuse everybody.
        if apart < nodes {
            bail!("--quic-base and --http-base must be at least {nodes} apart");
        }
        if self.redis_base.is_some_and(|base| u32::from(base.abs_diff(self.http_base)) < nodes) {
            bail!("--redis-base and --http-base must be at least {nodes} apart");
        }
        self.sites.as_ref().map_or(Ok(()), |sites| sites.check(self))
    }

    /// How many nodes there ever were.
    pub(super) fn total(&self) -> u32 {
        self.nodes + self.added
    }

    /// The numbers of all nodes, including removed ones.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> + use<> {
        1..=self.total()
    }

    /// The numbers of the nodes that belong to the cluster.
    pub(super) fn members(&self) -> Vec<u32> {
        self.numbers().filter(|node| !self.removed.contains(node)).collect()
    }

    /// Where a node serves HTTP.
    pub(super) fn http(&self, node: u32) -> SocketAddr {
        self.address(self.http_base, node)
    }

    /// Where a node listens for peers and native clients.
    pub(super) fn quic(&self, node: u32) -> SocketAddr {
        self.address(self.quic_base, node)
    }

    /// Where a node serves Redis clients. The default moves with `--http-base`, so that clusters side
    /// by side need no further option.
    pub(super) fn redis(&self, node: u32) -> SocketAddr {
        let moved = self.http_base.wrapping_sub(HTTP_BASE - REDIS_BASE);
        self.address(self.redis_base.unwrap_or(moved), node)
    }

    fn address(&self, base: u16, node: u32) -> SocketAddr {
        let offset = u16::try_from(node).expect("`check` keeps all ports in range");
        SocketAddr::new(self.host, base.wrapping_add(offset))
    }

    /// The text of `cluster.json`.
    pub(super) fn to_json(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Reads `cluster.json`.
    pub(super) fn from_json(text: &str) -> Result<Self> {
        let description: Self = serde_json::from_str(text)?;
        description.check()?;
        Ok(description)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Description, Sites};

    fn five() -> Description {
        Description {
            nodes: 5,
            added: 0,
            removed: BTreeSet::new(),
            replication: 3,
            partitions: 1024,
            host: "127.0.0.1".parse().unwrap(),
            quic_base: 7100,
            http_base: 8100,
            redis_base: None,
            https: false,
            sites: None,
            complete: true,
            programs: Some(super::Programs::Profile("dev".to_owned())),
        }
    }

    #[test]
    fn a_description_is_read_back_from_its_json() {
        assert_eq!(Description::from_json(&five().to_json().unwrap()).unwrap(), five());
    }

    #[test]
    fn nodes_that_came_and_went_are_remembered() {
        let changed = Description { added: 2, removed: BTreeSet::from([3, 6]), ..five() };
        assert_eq!(Description::from_json(&changed.to_json().unwrap()).unwrap(), changed);
        assert_eq!(changed.members(), [1, 2, 4, 5, 7]);
        assert_eq!(changed.numbers().count(), 7);
        let before =
            five().to_json().unwrap().replace("\"added\": 0,", "").replace("\"removed\": [],", "");
        assert_eq!(Description::from_json(&before).unwrap(), five());
        let before = five().to_json().unwrap().replace(",\n  \"profile\": \"dev\"", "");
        assert_eq!(Description::from_json(&before).unwrap().programs, None);
    }

    #[test]
    fn a_damaged_description_is_refused_with_its_reason() {
        let error = Description::from_json("{}").unwrap_err();
        assert!(error.to_string().starts_with("missing field `nodes`"), "{error}");
        let error = Description::from_json("half").unwrap_err();
        assert!(error.to_string().starts_with("expected value"), "{error}");
        let wrong = five().to_json().unwrap().replace("1024", "1000");
        assert!(Description::from_json(&wrong).is_err());
    }

    #[test]
    fn ports_count_from_the_bases() {
        assert_eq!(five().http(1).to_string(), "127.0.0.1:8101");
        assert_eq!(five().quic(5).to_string(), "127.0.0.1:7105");
        assert_eq!(five().redis(1).to_string(), "127.0.0.1:6401");
        assert_eq!(Description { http_base: 8200, ..five() }.redis(1).port(), 6501);
        assert_eq!(Description { redis_base: Some(9000), ..five() }.redis(1).port(), 9001);
    }

    #[test]
    fn fewer_nodes_than_replicas_are_refused() {
        let error = Description { nodes: 2, ..five() }.check().unwrap_err().to_string();
        assert!(error.contains("give at least --nodes 3"), "{error}");
        assert!(Description { nodes: 3, ..five() }.check().is_ok());
    }

    #[test]
    fn shapes_that_no_node_would_accept_are_refused() {
        for wrong in [
            Description { replication: 0, ..five() },
            Description { replication: 8, nodes: 9, ..five() },
            Description { partitions: 0, ..five() },
            Description { quic_base: 65_533, ..five() },
            Description { quic_base: 8098, ..five() },
            Description { redis_base: Some(8098), ..five() },
            Description { redis_base: Some(65_533), ..five() },
            Description { sites: Some(Sites::new(6, 40)), ..five() },
            Description { sites: Some(Sites::new(2, 40)), added: 12, ..five() },
        ] {
            assert!(wrong.check().is_err(), "{wrong:?}");
        }
    }
}
