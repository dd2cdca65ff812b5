//! The ring as SVG: concentric circles with a mark for each partition.
//!
//! The marks of one kind on one circle are the dashes of a single arc, so a ring takes a few
//! kilobytes.

use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::TAU;

use dynamo_overview::Overview;
use dynamo_overview::summary::NodeSummary;
use dynamo_overview::words::{count, number, percent};
use dynamo_types::NodeId;

use crate::html::{Html, all, html};
use crate::key::FoundKey;
use crate::nodes;

/// More circles leave no room for their labels.
const CIRCLES_MAX: usize = 8;
/// More marks would be thinner than half a pixel.
const MARKS_MAX: usize = 2_048;
const OUTER_RADIUS: f64 = 226.0;
/// The width of all circles together, and the most that one takes.
const BAND: f64 = 120.0;
const PITCH_MAX: f64 = 22.0;
/// The opening for the labels, as a share of a turn.
const OPENING: f64 = 0.08;

/// A mark that stands for several partitions shows the worst. The variants go from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    Empty,
    Held,
    Coming,
    Lost,
}

struct Circles {
    /// What one circle stands for.
    meaning: &'static str,
    /// The label of each circle, and whether all its nodes are away.
    labels: Vec<(String, bool)>,
    /// The circle of each node. `None` if circles are places in the replica sets.
    by_node: Option<BTreeMap<NodeId, usize>>,
}

pub(crate) fn figure(overview: &Overview, key: Option<&FoundKey>) -> Html {
    let ring = &overview.summary.ring;
    let circles = Circles::of(overview);
    let marks = circles.marks(overview);
    let drawn = marks.iter().enumerate().map(|(circle, marks)| {
        let is_dim = key.is_some_and(|key| circles.replicas(key).all(|(at, _)| at != circle));
        circles.draw(circle, marks, is_dim)
    });
    let (centre, caption) = match key {
        Some(key) => (
            circles.point_at(key, ring.partitions),
            "Dots mark the nodes that keep this key; ◆ is behind.".to_owned(),
        ),
        None => (copies(overview), caption(overview, circles.meaning)),
    };
    html!(
        "<figure><svg viewBox='-234 -234 468 468'>{}{}</svg><figcaption>{}</figcaption></figure>",
        all(drawn),
        centre,
        caption
    )
}

impl Circles {
    fn of(overview: &Overview) -> Self {
        let nodes = &overview.summary.nodes;
        if nodes.len() <= CIRCLES_MAX {
            return Self::of_groups("a node", nodes.iter().map(|node| (&*node.name, vec![node])));
        }
        if let Some(zones) = nodes::zones(overview, CIRCLES_MAX) {
            return Self::of_groups("a zone", zones);
        }
        let largest = overview.facts.replica_sets().map(<[_]>::len).max().unwrap_or(0);
        let labels = (1..=largest).map(|n| (format!("copy {n}"), false));
        Self { meaning: "one copy of all keys", labels: labels.collect(), by_node: None }
    }

    fn of_groups<'a>(
        meaning: &'static str,
        groups: impl IntoIterator<Item = (&'a str, Vec<&'a NodeSummary>)>,
    ) -> Self {
        let (mut labels, mut by_node) = (Vec::new(), BTreeMap::new());
        for (name, nodes) in groups {
            by_node.extend(nodes.iter().map(|node| (node.node, labels.len())));
            labels.push((name.to_owned(), !nodes.iter().any(|node| node.is_up())));
        }
        Self { meaning, labels, by_node: Some(by_node) }
    }

    /// The circle for a node at this place of a replica set. A removed node may have none.
    fn circle(&self, place: usize, node: NodeId) -> Option<usize> {
        match &self.by_node {
            Some(circles) => circles.get(&node).copied(),
            None => (place < self.labels.len()).then_some(place),
        }
    }

    fn marks(&self, overview: &Overview) -> Vec<Vec<Mark>> {
        let up = overview.summary.nodes.iter().filter(|node| node.is_up());
        let up: BTreeSet<NodeId> = up.map(|node| node.node).collect();
        let partitions = overview.facts.replica_sets().len();
        let length = partitions.min(MARKS_MAX);
        let mut marks = vec![vec![Mark::Empty; length]; self.labels.len()];
        let mut raise = |partition: usize, place, node, mark: Mark| {
            if let Some(circle) = self.circle(place, node) {
                let slot = &mut marks[circle][partition * length / partitions];
                *slot = mark.max(*slot);
            }
        };
        for (partition, set) in overview.facts.replica_sets().enumerate() {
            for (place, node) in set.iter().enumerate() {
                let mark = if up.contains(node) { Mark::Held } else { Mark::Lost };
                raise(partition, place, *node, mark);
            }
        }
        for transfer in &overview.facts.transfers {
            let next = transfer.next.iter().enumerate();
            for (place, node) in next.filter(|(_, node)| !transfer.current.contains(node)) {
                raise(transfer.partition.0.into(), place, *node, Mark::Coming);
            }
        }
        marks
    }

    fn pitch(&self) -> f64 {
        (BAND / self.labels.len() as f64).min(PITCH_MAX).floor()
    }

    fn radius(&self, circle: usize) -> f64 {
        OUTER_RADIUS - self.pitch() * (circle as f64 + 0.5)
    }

    fn draw(&self, circle: usize, marks: &[Mark], is_dim: bool) -> Html {
        let (radius, (label, is_away)) = (self.radius(circle), &self.labels[circle]);
        let arc = format!("M{}A{radius} {radius} 0 1 1 {}", point(radius, 0.0), point(radius, 1.0));
        let kinds = [(Mark::Held, "held"), (Mark::Coming, "coming"), (Mark::Lost, "lost")];
        let arcs = kinds.into_iter().filter(|(kind, _)| marks.contains(kind)).map(|(kind, class)| {
            html!(
                "<path class='{}' d='{}' pathLength='{}' stroke-width='{}' stroke-dasharray='{}'/>",
                class,
                arc,
                marks.len(),
                self.pitch() - 4.0,
                dashes(marks, kind)
            )
        });
        html!(
            "<g class='{}'><title>{}</title>{}{}<text class='label {}' y='{}'>{}</text></g>",
            if is_dim { "dim" } else { "" },
            label,
            all(arcs),
            all(is_away.then(|| html!("<path class=strike d='{}'/>", arc))),
            if *is_away { "alarm" } else { "" },
            7.0 - radius,
            shorten(label, 8)
        )
    }

    /// The circle of each replica of a key, and whether the replica is stale.
    fn replicas(&self, key: &FoundKey) -> impl Iterator<Item = (usize, bool)> {
        let replicas = key.explanation.replicas.iter().enumerate();
        replicas.filter_map(|(place, at)| Some((self.circle(place, at.node)?, at.behind)))
    }

    fn point_at(&self, key: &FoundKey, partitions: u64) -> Html {
        let partition = key.explanation.partition.0;
        let share = (f64::from(partition) + 0.5) / partitions as f64;
        let dots = self.replicas(key).map(|(circle, is_stale)| {
            let at = point(self.radius(circle), share);
            if is_stale {
                html!("<path class=stale d='M{}m0-11 11 11-11 11-11-11z'/>", at)
            } else {
                html!("<circle r=7 transform='translate({})'/>", at)
            }
        });
        html!(
            "<path class=pointer d='M{}L{}'/>{}<text class=name>{}</text><text y=26>partition {}</text>",
            point(self.radius(self.labels.len()), share),
            point(OUTER_RADIUS + 8.0, share),
            all(dots),
            shorten(&key.label(), 13),
            partition
        )
    }
}

/// The coordinates at a share of the way around, clockwise from the opening.
fn point(radius: f64, share: f64) -> String {
    let (sine, cosine) = (TAU * (OPENING / 2.0 + share * (1.0 - OPENING))).sin_cos();
    format!("{:.2} {:.2}", radius * sine, -radius * cosine)
}

/// The lengths of the runs with and without this kind of mark, beginning with a dash.
fn dashes(marks: &[Mark], kind: Mark) -> String {
    let runs = marks.chunk_by(|a, b| (*a == kind) == (*b == kind)).map(<[Mark]>::len);
    let lengths = (marks[0] != kind).then_some(0).into_iter().chain(runs);
    lengths.map(|length| length.to_string()).collect::<Vec<_>>().join(" ")
}

/// Keeps the end of a long name, where names usually differ.
fn shorten(name: &str, characters: usize) -> String {
    match name.chars().count().saturating_sub(characters) {
        0 => name.to_owned(),
        excess => std::iter::once('…').chain(name.chars().skip(excess + 1)).collect(),
    }
}

fn copies(overview: &Overview) -> Html {
    let ring = &overview.summary.ring;
    let (copies, partitions) = ring.fewest_copies();
    let keys = match percent(partitions, ring.partitions) {
        100 => "every key".to_owned(),
        share => format!("{share} % of keys"),
    };
    html!(
        "<text class=copies y=4>{} of {}</text><text y=32>copies within reach</text>\
         <text y=54>for {}</text>",
        copies,
        ring.replication,
        keys
    )
}

fn caption(overview: &Overview, meaning: &str) -> String {
    let ring = &overview.summary.ring;
    let share = match ring.partitions / MARKS_MAX as u64 {
        0 | 1 => "is one".to_owned(),
        several => format!("shows the worst of {several}"),
    };
    let pale =
        if overview.facts.transfers.is_empty() { "" } else { " Pale marks are on their way." };
    format!(
        "Each circle is {meaning}. Each mark {share} of {} partitions. Each key belongs to one \
         partition, on {}{}.{pale}",
        number(ring.partitions),
        if overview.facts.resizing.is_some() { "at least " } else { "" },
        count(ring.replication as u64, "node")
    )
}
