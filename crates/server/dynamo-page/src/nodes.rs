//! The nodes: a table for a small cluster, squares by zone for a large one.

use std::collections::BTreeMap;

use dynamo_membership::MemberStatus;
use dynamo_overview::Overview;
use dynamo_overview::figures::{Figures, UNBOUNDED};
use dynamo_overview::summary::{NodeSummary, Presence};
use dynamo_overview::words::{count, decimal, duration, gigabytes, number};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::buckets::bytes;
use crate::html::{Html, all, html};
use crate::layout::Reader;

/// This many rows fit beside the ring.
const ROWS_MAX: usize = 12;

pub(crate) fn section(overview: &Overview) -> Html {
    let nodes: Vec<&NodeSummary> = overview.summary.nodes.iter().collect();
    if nodes.len() <= ROWS_MAX {
        return html!("<section class=nodes>{}</section>", table(overview, &nodes));
    }
    let mut notable = nodes.clone();
    notable.retain(|node| state(overview, node).0 != "up");
    notable.sort_by_key(|node| node.is_up());
    notable.truncate(ROWS_MAX);
    let zones = zones(overview, ROWS_MAX).unwrap_or_else(|| [("Nodes", nodes.clone())].into());
    html!(
        "<section class=nodes><div>{}</div><ul class=zones>{}</ul>\
         <details><summary>All {} nodes</summary>{}</details></section>",
        all((!notable.is_empty()).then(|| table(overview, &notable))),
        all(zones.iter().map(|(name, nodes)| zone(overview, name, nodes))),
        nodes.len(),
        table(overview, &nodes)
    )
}

/// The nodes by zone. `None` if there is only one zone, or too many to show.
pub(crate) fn zones(overview: &Overview, max: usize) -> Option<BTreeMap<&str, Vec<&NodeSummary>>> {
    let mut zones: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for node in &overview.summary.nodes {
        zones.entry(&node.zone).or_default().push(node);
    }
    (2..=max).contains(&zones.len()).then_some(zones)
}

/// The node of this name or id, or else all whose name, zone or address contains the text.
pub(crate) fn search(overview: &Overview, text: &str, reader: Reader) -> Html {
    let nodes = &overview.summary.nodes;
    if let Some(node) = nodes.iter().find(|node| node.name == text || node.id == text) {
        return details(overview, node, reader);
    }
    let fits =
        |n: &&NodeSummary| [&n.name, &n.zone, &n.http_address].iter().any(|f| f.contains(text));
    let found: Vec<_> = nodes.iter().filter(fits).collect();
    if found.is_empty() {
        return html!(
            "<h2>No node matches {}</h2><p>To open a bucket, add a slash after its name. To find a key, type bucket/key.</p>",
            text
        );
    }
    html!(
        "<h2>{} matching {}</h2>{}",
        count(found.len() as u64, "node"),
        text,
        table(overview, &found)
    )
}

fn details(overview: &Overview, node: &NodeSummary, reader: Reader) -> Html {
    let member = overview.facts.members.iter().find(|member| member.id == node.node);
    let advice = match (node.is_up(), node.may_stop) {
        (true, true) => "It may stop: reads and writes go on.".to_owned(),
        (true, false) => {
            let reason = overview.summary.buckets_needing_all_copies();
            format!("Keep it running, or some requests fail.{reason}")
        }
        (false, _) => "It reports no figures until it is within reach again.".to_owned(),
    };
    html!(
        "<h2>{0}</h2><p>{1}</p>{2}{8}<p>Zone {3}, version {4}, id <code>{5}</code>.<br>\
         <a href='{7}://{6}/'>The cluster as {0} sees it, at {6}</a></p>",
        node.name,
        advice,
        table(overview, &[node]),
        node.zone,
        node.version.as_deref().unwrap_or("unknown"),
        node.id,
        node.http_address,
        reader.scheme(),
        all(member.and_then(|member| member.figures.as_ref()).map(resources))
    )
}

/// A dash stands for a figure that the node's release does not report, or for a latency without requests.
fn resources(figures: &Figures) -> Html {
    let process = figures.process;
    let latency = |one_in| {
        figures.traffic.bound_exceeded_by_one_in(one_in).map(|bound| match bound {
            UNBOUNDED => "several seconds".to_owned(),
            _ => format!("{} ms", bound as f64 / 1e3),
        })
    };
    let cpu = process.and_then(|it| it.cpu_percent);
    let rows = [
        ("CPU", cpu.map(|percent| format!("{} % of a core", decimal(percent)))),
        ("Memory", process.and_then(|it| it.resident_bytes).map(bytes)),
        ("50 % answered in", latency(2)),
        ("99 % answered in", latency(100)),
        ("Uptime", process.map(|it| duration(it.uptime_seconds))),
    ];
    let rows = rows.map(|(label, value)| {
        html!("<div><dt>{}</dt><dd><b>{}</b></dd></div>", label, value.as_deref().unwrap_or("–"))
    });
    html!("<dl class=settings>{}</dl>", all(rows))
}

fn table(overview: &Overview, nodes: &[&NodeSummary]) -> Html {
    let or_dash = |figure: Option<String>| figure.unwrap_or_else(|| "–".into());
    let row = |node: &&NodeSummary| {
        let (shape, words) = state(overview, node);
        html!(
            "<tr class='{}'><th scope=row><a href='{}'>{}</a><td class='state {}'>{}\
             <td class='number wide'>{}<td class='number {}'>{}\
             <td class='number wide'>{}<td class='number wide'>{}</tr>",
            if node.is_up() { "" } else { "away" },
            link(node),
            node.name,
            shape,
            words,
            number(node.partitions),
            if node.hints == 0 { "quiet" } else { "strong" },
            number(node.hints),
            or_dash(node.requests_per_second.map(decimal)),
            or_dash(node.free_bytes.map(|bytes| format!("{} GB", gigabytes(bytes))))
        )
    };
    html!(
        "<table><thead><tr><th>Node<th>State<th class='number wide'>Partitions\
         <th class=number>Writes kept<br>for it<th class='number wide'>Requests<br>a second\
         <th class='number wide'>Disk left</thead><tbody>{}</table>",
        all(nodes.iter().map(row))
    )
}

fn zone(overview: &Overview, name: &str, nodes: &[&NodeSummary]) -> Html {
    // Tab skips the squares, since the list below has the same links.
    let squares = nodes.iter().map(|node| {
        let (shape, words) = state(overview, node);
        html!(
            "<a class='{}' href='{}' title='{}: {}' tabindex=-1></a>",
            shape,
            link(node),
            node.name,
            words
        )
    });
    let up = nodes.iter().filter(|node| node.is_up()).count();
    html!(
        "<li><p><b>{}</b><br>{} of {} up</p><div>{}</div></li>",
        name,
        up,
        nodes.len(),
        all(squares)
    )
}

fn link(node: &NodeSummary) -> String {
    // A search for a name with a slash would look for a key.
    let text = if node.name.contains('/') { &node.id } else { &node.name };
    format!("?q={}", utf8_percent_encode(text, NON_ALPHANUMERIC))
}

/// The class that gives a node's state its shape, and the state in words.
fn state(overview: &Overview, node: &NodeSummary) -> (&'static str, String) {
    let receives = || overview.summary.transfers.iter().any(|transfer| transfer.to == node.name);
    match node.presence {
        Presence::Down => {
            let state = if overview.beyond_cut.contains(&node.node) { "no link" } else { "down" };
            ("down", format!("{state} for {}", duration(overview.time.seconds_since(node.since))))
        }
        Presence::Silent => ("lacking", "silent".into()),
        Presence::Cut => ("lacking", "no link".into()),
        Presence::Up if overview.awaiting_force.contains(&node.name) => {
            ("lacking", "lost data".into())
        }
        Presence::Up if node.state != MemberStatus::Active.name() => {
            ("changing", node.state.into())
        }
        Presence::Up if receives() || node.incomplete_partitions > Some(0) => {
            ("changing", "filling".into())
        }
        Presence::Up => ("up", "up".into()),
    }
}
