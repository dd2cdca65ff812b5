//! The rules of a network whose nodes stand in several sites.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Proxy, Rule};

/// Where the nodes stand, and what lies between the sites. Links within a site are clear.
#[derive(Debug, Clone)]
pub struct Sites {
    /// The site of each node.
    pub of_nodes: Vec<u32>,
    /// The round trip between any two sites.
    pub round_trip: Duration,
    /// The sites that reach no other site.
    pub cut: BTreeSet<u32>,
}

impl Sites {
    /// Sets the rules of all links.
    pub fn apply(&self, proxy: &Proxy) {
        for (from, to, rule) in self.links() {
            proxy.set_rule(from, to, rule.unwrap_or(Rule::CLEAR));
        }
    }

    /// The bytes that nodes have sent to other sites so far.
    #[must_use]
    pub fn bytes_across(&self, proxy: &Proxy) -> u64 {
        let across = self.links().filter(|(.., rule)| rule.is_some());
        across.map(|(from, to, _)| proxy.counters_of(from, to).bytes).sum()
    }

    /// All pairs of nodes, with the rule of those in different sites.
    fn links(&self) -> impl Iterator<Item = (u8, u8, Option<Rule>)> {
        let nodes = || (0..=u8::MAX).zip(&self.of_nodes);
        let delay = self.round_trip / 2;
        nodes().flat_map(move |(from, here)| {
            nodes().map(move |(to, there)| {
                let cut = self.cut.contains(here) || self.cut.contains(there);
                let rule = Rule { cut, delay: (delay, delay), ..Rule::CLEAR };
                (from, to, (here != there).then_some(rule))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test]
    async fn only_links_between_sites_are_delayed_and_only_those_of_a_cut_site_are_cut() {
        let hosts = (1..=4).map(|last| Ipv4Addr::new(127, 0, 1, last).into());
        let proxy = Proxy::start(hosts.collect(), 0).await.unwrap();
        let round_trip = Duration::from_millis(40);
        Sites { of_nodes: vec![1, 2, 3, 3], round_trip, cut: [3].into() }.apply(&proxy);
        let rule = |from: u8, to: u8| proxy.rule(from, to);
        assert_eq!(rule(0, 1), Rule { delay: (round_trip / 2, round_trip / 2), ..Rule::CLEAR });
        assert!(rule(0, 2).cut && rule(3, 1).cut);
        assert_eq!(rule(2, 3), Rule::CLEAR);
    }
}
