//! Faults of the network: cuts, splits, loss and delay.

use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use tokio::time::Instant as Deadline;

use super::{Journal, calm, draw_nodes, last};
use crate::cluster::nodes;
use crate::proxy::{Proxy, Rule};

/// How long a fault of the network lasts. The range is on both sides of a connection's idle
/// timeout, which is three seconds.
const LASTS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));

/// What may happen to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkFault {
    /// Packets from one node to another are lost. The other direction works.
    CutOneWay,
    /// All packets from one node are lost.
    Mute,
    /// All packets to one node are lost.
    Deafen,
    /// Two nodes cannot reach each other. Both reach all others.
    CutPair,
    /// The network splits the nodes into a majority and a minority.
    Split,
    /// 5 to 30 % of all packets are lost, on all links or around one node.
    Lose,
    /// Packets take up to 500 ms, overtake each other and arrive twice.
    Delay,
    /// Loss and delay together.
    Muddle,
}

/// Causes one fault after the other until the time is up. The last one stays.
pub(crate) async fn cause_until(
    (proxy, journal): (&Proxy, &Journal),
    seed: u64,
    faults: &[NetworkFault],
    until: Deadline,
) {
    let mut random = stream(seed);
    while !faults.is_empty() && calm(&mut random, until).await {
        let (name, what) = begin(proxy, *random.pick(faults), &mut random);
        let time = random.duration_by_magnitude(LASTS.0, LASTS.1);
        journal.fault(name, &format!("{what} for {time:?}"));
        if last(time, until).await {
            proxy.heal();
            journal.note("the network is healed");
        }
    }
}

pub(crate) fn stream(seed: u64) -> Stream {
    Stream::new(seed, "network faults")
}

/// Causes a fault, which stays until the network is healed. Returns its name and a description.
pub(crate) fn begin(
    proxy: &Proxy,
    fault: NetworkFault,
    random: &mut Stream,
) -> (&'static str, String) {
    match fault {
        NetworkFault::CutOneWay => {
            let (from, to) = draw_two(random);
            proxy.set_rule(from, to, Rule::CUT);
            ("cut one way", format!("nothing passes from {from} to {to}"))
        }
        NetworkFault::CutPair => {
            let (one, other) = draw_two(random);
            proxy.set_rule(one, other, Rule::CUT);
            proxy.set_rule(other, one, Rule::CUT);
            ("cut pair", format!("nothing passes between {one} and {other}"))
        }
        NetworkFault::Mute => {
            let (node, _) = draw_two(random);
            set_links(proxy, Rule::CUT, |from, _| from == node);
            ("mute", format!("nothing passes from {node}"))
        }
        NetworkFault::Deafen => {
            let (node, _) = draw_two(random);
            set_links(proxy, Rule::CUT, |_, to| to == node);
            ("deafen", format!("nothing passes to {node}"))
        }
        NetworkFault::Split => {
            let size = usize::try_from(random.between(1, 2)).expect("one or two");
            let few = draw_nodes(random, size);
            set_links(proxy, Rule::CUT, |from, to| few.contains(&from) != few.contains(&to));
            ("split", format!("{few:?} cut off from the others"))
        }
        NetworkFault::Lose => ("loss", somewhere(proxy, draw_loss(random), random)),
        NetworkFault::Delay => ("delay", somewhere(proxy, add_delay(Rule::CLEAR, random), random)),
        NetworkFault::Muddle => {
            ("muddle", somewhere(proxy, add_delay(draw_loss(random), random), random))
        }
    }
}

fn draw_two(random: &mut Stream) -> (HostIndex, HostIndex) {
    let drawn = draw_nodes(random, 2);
    (drawn[0], drawn[1])
}

fn draw_loss(random: &mut Stream) -> Rule {
    let loss_per_mille = u32::try_from(random.between(50, 300)).expect("per mille");
    Rule { loss_per_mille, ..Rule::CLEAR }
}

fn add_delay(rule: Rule, random: &mut Stream) -> Rule {
    let most = random.between(50, 500);
    let delay = (Duration::from_millis(random.between(0, most)), Duration::from_millis(most));
    let mut per_mille = || u32::try_from(random.below(200)).expect("per mille");
    Rule { delay, reorder_per_mille: per_mille(), duplicate_per_mille: per_mille(), ..rule }
}

/// Applies a rule to all links, or to those of one node. Returns a description.
fn somewhere(proxy: &Proxy, rule: Rule, random: &mut Stream) -> String {
    let Rule { loss_per_mille, delay, reorder_per_mille, duplicate_per_mille, .. } = rule;
    let around = (!random.chance(500)).then(|| draw_two(random).0);
    set_links(proxy, rule, |from, to| around.is_none_or(|node| from == node || to == node));
    let place = around.map_or("everywhere".to_owned(), |node| format!("around {node}"));
    format!(
        "of a thousand packets {loss_per_mille} lost, {reorder_per_mille} overtaken, \
         {duplicate_per_mille} doubled, all {delay:?} late, {place}"
    )
}

/// Applies a rule to the affected links between the five nodes.
pub(super) fn set_links(proxy: &Proxy, rule: Rule, affects: impl Fn(HostIndex, HostIndex) -> bool) {
    for from in nodes() {
        for to in nodes().filter(|to| *to != from && affects(from, *to)) {
            proxy.set_rule(from, to, rule);
        }
    }
}
