//! The whole page: head, verdict, figures, transfers, events, and the places of the other parts.

use dynamo_activity::Activity;
use dynamo_overview::Overview;
use dynamo_overview::facts::Event;
use dynamo_overview::fills::Fill;
use dynamo_overview::findings::{Finding, Level};
use dynamo_overview::summary::Totals;
use dynamo_overview::words::{count, decimal, duration, gigabytes, list, number};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::bucket::FoundBucket;
use crate::buckets::{self, Buckets};
use crate::html::{Html, all, command, html, prose, time};
use crate::key::FoundKey;
use crate::{activity, charts, nodes, ring, sites, slas};

/// The newest events fit beside the ring. The others are in a closed list.
const OPEN_EVENTS_MAX: usize = 5;
/// Enough links to find a node that answers.
const OTHER_PAGES_MAX: usize = 8;
/// When one of 300 nodes leaves, dozens receive. `dynamo transfers` lists them all.
const TRANSFERS_MAX: usize = 6;

/// What the reader searches for.
#[derive(Debug)]
pub enum Search {
    /// The search field is empty.
    Nothing,
    /// The text has no `/`, so it selects nodes.
    Nodes,
    /// The text names a key, and the node has explained it.
    Key(FoundKey),
    /// The text names a key that cannot be looked up, for this reason.
    Failed(String),
    /// The text is the name of a bucket.
    Bucket(FoundBucket),
    /// The reader has followed the link to the requests and keys.
    Activity {
        /// Without what the reader may not see.
        report: Activity,
        /// Whether the reader has the permission to see keys.
        shows_keys: bool,
    },
}

/// How the reader has reached the page.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reader {
    /// Whether the reader has signed in.
    pub may_sign_out: bool,
    /// Whether this node serves HTTPS. The links to other nodes assume that they do the same.
    pub uses_https: bool,
}

impl Reader {
    pub(crate) fn scheme(self) -> &'static str {
        if self.uses_https { "https" } else { "http" }
    }
}

/// A page, without its style and script.
#[derive(Debug)]
pub struct View {
    title: String,
    level: Level,
    /// `None` if the page does not refresh.
    refresh_seconds: Option<u64>,
    body: Html,
}

impl View {
    /// Without a nonce, the document has neither style nor script.
    pub fn document(&self, nonce: Option<&str>) -> String {
        let reload = html!("<noscript><meta http-equiv=refresh content=10></noscript>");
        let resources = nonce.map(|nonce| {
            html!(
                "<style nonce='{0}'>{1}</style><script type=module nonce='{0}'>{2}</script>{3}",
                nonce,
                Html(include_str!("page.css").into()),
                Html(include_str!("page.js").into()),
                all(self.refresh_seconds.map(|_| reload))
            )
        });
        html!(
            "<!doctype html><html lang=en><meta charset=utf-8>\
             <meta name=viewport content='width=device-width, initial-scale=1'>\
             <title>{} · Dynamo</title><link rel=icon href='{}'>{}\
             <body data-refresh='{}'>{}</body></html>",
            self.title,
            icon_address(self.level),
            all(resources),
            self.refresh_seconds.unwrap_or(0),
            self.body
        )
        .0
    }
}

/// The page of a cluster. `text` is what the reader has typed into the search field.
pub fn cluster(
    overview: &Overview,
    buckets: &Buckets,
    text: &str,
    search: &Search,
    reader: Reader,
) -> View {
    if overview.facts.copy_refusal().is_some() {
        return refused_copy(overview);
    }
    let (result, key) = match search {
        Search::Nothing => (None, None),
        Search::Activity { report, shows_keys } => {
            let charts = charts::section(&overview.facts.timeline);
            let main = all([
                brief_verdict(&overview.verdict),
                charts,
                activity::view(report, *shows_keys),
            ]);
            return framed(overview, text, reader, &main);
        }
        Search::Bucket(bucket) => (Some(bucket.section()), None),
        Search::Nodes => (Some(nodes::search(overview, text.trim(), reader)), None),
        Search::Key(key) => (Some(key.section(overview)), Some(key)),
        Search::Failed(why) => {
            (Some(html!("<h2>Cannot look up {}</h2><p>{}</p>", text, prose(why))), None)
        }
    };
    let top = match result {
        None => all([
            verdict(overview),
            figures(&overview.summary.totals),
            charts::section(&overview.facts.timeline),
            slas::section(&overview.summary.slas),
        ]),
        Some(_) => brief_verdict(&overview.verdict),
    };
    let main = html!(
        "{}<div class=columns><div><section class=result>{}</section>\
         <section class=transfers>{}{}</section><section class=sites>{}</section>\
         {}{}</div>{}{}</div>",
        top,
        all(result),
        transfers(overview),
        fills(&overview.fills),
        sites::table(&overview.sites),
        nodes::section(overview),
        buckets::section(buckets),
        ring::figure(overview, key),
        events(&overview.events)
    );
    framed(overview, text, reader, &main)
}

/// Puts the header and the footer around a view.
fn framed(overview: &Overview, text: &str, reader: Reader, main: &Html) -> View {
    let body = html!(
        "<header><div><p><a href='./'>Dynamo</a> as <b>{}</b> sees it, {}</p>\
         <nav><a href='?activity'>Requests and keys</a></nav>\
         <form role=search action='./'><input name=q value='{}' aria-label=Search \
         placeholder='bucket, bucket/key, or a node' autocapitalize=none spellcheck=false>\
         <button>Find</button></form></div></header><main>{}{}</main>{}",
        overview.answered_by,
        time(overview.time),
        text,
        unanswered(overview, reader),
        *main,
        footer(overview, reader.may_sign_out)
    );
    let (title, level) = (overview.verdict.title.clone(), overview.verdict.level);
    View { title, level, refresh_seconds: Some(overview.refresh_seconds), body }
}

/// The page of a process that the members refuse. It knows nothing about the cluster's state.
fn refused_copy(overview: &Overview) -> View {
    let body = html!(
        "<header><div><p><a href='./'>Dynamo</a> on a second <b>{}</b>, {}</p></div></header>\
         <main>{}</main>",
        overview.answered_by,
        time(overview.time),
        verdict(overview)
    );
    let (title, level) = (overview.verdict.title.clone(), overview.verdict.level);
    View { title, level, refresh_seconds: None, body }
}

/// The sign-in form. It tells no more than `/readyz`.
pub fn signed_out(not_ready: Option<String>, was_refused: bool) -> View {
    let level = if not_ready.is_some() { Level::Look } else { Level::Ok };
    let refusal =
        html!("<p class=alarm role=alert>This token is unknown, or lacks the permission.</p>");
    let body = html!(
        "<header><div><p><a href='./'>Dynamo</a></p></div></header>\
         <main class=sign-in><h1>Sign in to see the cluster</h1><p>This node is {}.</p>\
         <label for=token>A token with the permission <code>read</code> or <code>monitor</code></label>\
         <form method=post action=sign-in>\
         <input id=token name=token type=password required autofocus><button>Sign in</button></form>\
         {}<p class='alarm unencrypted'>Over plain HTTP, others on the network can read the token.</p>\
         <p class=quiet>The sign-in lasts 12 hours. It opens this page, never values or changes.</p>\
         </main>",
        prose(&not_ready.map_or_else(|| "ready".to_owned(), |why| format!("not ready: {why}"))),
        all(was_refused.then_some(refusal))
    );
    View { title: "Sign in".into(), level, refresh_seconds: None, body }
}

fn verdict(overview: &Overview) -> Html {
    let verdict = &overview.verdict;
    let explanation = |finding: &Finding| {
        let ago = |since| duration(overview.time.seconds_since(since));
        let since = finding.since.map(|since| html!("Since {}, {} ago. ", time(since), ago(since)));
        html!("{}{}", all(since), prose(&finding.detail))
    };
    let others = overview.findings.iter().skip(1).map(|finding| {
        let commands = finding.commands.iter().filter(|new| !verdict.commands.contains(new));
        let commands = all(commands.map(command));
        html!("<li><b>{}.</b> {}{}</li>", finding.title, explanation(finding), commands)
    });
    let goes_on = verdict.level == Level::Look
        && overview.summary.quorums.iter().all(|quorum| quorum.is_met())
        && overview.summary.totals.failed_per_second == 0.0;
    html!(
        "<section class='verdict {}'>{}<h1 aria-live=polite>{}</h1><p>{}</p>{}</section>\
         <ul class=findings>{}</ul>",
        verdict.level.name(),
        icon(verdict.level),
        if goes_on {
            html!("<span>{}.</span> Reads and writes go on.", verdict.title)
        } else {
            html!("<span>{}</span>", verdict.title)
        },
        explanation(verdict),
        all(verdict.commands.iter().map(command)),
        all(others)
    )
}

fn brief_verdict(verdict: &Finding) -> Html {
    html!(
        "<section class='brief {}'>{}<h1><a href='./'>{}</a></h1></section>",
        verdict.level.name(),
        icon(verdict.level),
        verdict.title
    )
}

/// The verdict that the script reveals when this node stops answering.
fn unanswered(overview: &Overview, reader: Reader) -> Html {
    let others =
        overview.summary.nodes.iter().filter(|n| n.is_up() && n.node != overview.facts.own);
    let links = others
        .map(|n| html!(" <a href='{}://{}/'>{}</a>", reader.scheme(), n.http_address, n.name));
    html!(
        "<section id=unanswered class='verdict act' role=alert data-icon='{}' hidden>\
         {}<h1>{} does not answer</h1><p>Below is what it saw at {}. Ask another node:{}</p></section>",
        icon_address(Level::Act),
        icon(Level::Act),
        overview.answered_by,
        time(overview.time),
        all(links.take(OTHER_PAGES_MAX))
    )
}

fn icon(level: Level) -> Html {
    let (colour, shape) = match level {
        Level::Ok => ("#47809a", "M20 0a20 20 0 1 0 .01 0zM9 21l8 8 15-15-3-3-12 12-5-5z"),
        Level::Look => ("#d8692b", "M20 1 40 38H0zM20 8 5.5 34.5h29zM18 17h4v9h-4zM18 28h4v4h-4z"),
        Level::Act => {
            ("#d8692b", "M12 0h16l12 12v16L28 40H12L0 28V12zM18 8h4v16h-4zM18 28h4v4h-4z")
        }
    };
    html!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 40 40' aria-hidden='true' fill='{}'>\
         <path fill-rule='evenodd' d='{}'/></svg>",
        colour,
        shape
    )
}

fn icon_address(level: Level) -> String {
    format!("data:image/svg+xml,{}", utf8_percent_encode(&icon(level).0, NON_ALPHANUMERIC))
}

fn figures(totals: &Totals) -> Html {
    let (latency, unit) = match totals.p99_ms {
        Some(milliseconds) => (Some(milliseconds.to_string()), "ms"),
        None => ((totals.requests_per_second > 0.0).then(|| "several".into()), "seconds"),
    };
    let figures = [
        ("Reads and writes", Some(decimal(totals.requests_per_second)), "a second"),
        ("Failed", Some(decimal(totals.failed_per_second)), "a second"),
        ("99 % answered in", latency, unit),
        ("Writes kept for others", Some(number(totals.hints)), ""),
        ("Least disk left", totals.least_free_bytes.map(gigabytes), "GB"),
    ];
    let figures = figures.map(|(label, value, unit)| {
        let (value, unit) = value.map_or(("–".into(), ""), |value| (value, unit));
        html!("<div><dt>{}</dt><dd><b>{}</b> {}</dd></div>", label, value, unit)
    });
    html!("<dl class=figures>{}</dl>", all(figures))
}

fn transfers(overview: &Overview) -> Html {
    let transfers = &overview.summary.transfers;
    let lines = transfers.iter().take(TRANSFERS_MAX).map(|transfer| {
        let partitions = count(transfer.partitions, "more partition");
        html!(
            "<li><b>{}</b> takes over {} from {}</li>",
            transfer.to,
            partitions,
            list(&transfer.from)
        )
    });
    let more = transfers.len().saturating_sub(TRANSFERS_MAX) as u64;
    let more = (more > 0).then(|| html!("<li>and {}</li>", count(more, "more node")));
    let left = count(overview.facts.transfers.len() as u64, "partition");
    let estimate =
        overview.transfer_seconds_left.map(|left| html!(", about {} left", duration(left)));
    let section =
        html!("<h2>{} in transfer{}</h2><ul>{}</ul>", left, all(estimate), all(lines.chain(more)));
    all((!transfers.is_empty()).then_some(section))
}

fn fills(fills: &[Fill]) -> Html {
    let lines =
        fills.iter().take(TRANSFERS_MAX).map(|fill| html!("<li>{}</li>", prose(&fill.text)));
    let more = fills.len().saturating_sub(TRANSFERS_MAX) as u64;
    let more = (more > 0).then(|| html!("<li>and {}</li>", count(more, "more node")));
    let section = html!("<h2>Progress</h2><ul>{}</ul>", all(lines.chain(more)));
    all((!fills.is_empty()).then_some(section))
}

fn events(events: &[Event]) -> Html {
    let line = |event: &Event| html!("<li>{} {}</li>", time(event.time), event.text);
    let lines = |events: &[Event]| html!("<ul>{}</ul>", all(events.iter().map(line)));
    let (newest, older) = events.split_at(events.len().min(OPEN_EVENTS_MAX));
    let older = (!older.is_empty())
        .then(|| html!("<details><summary>Earlier</summary>{}</details>", lines(older)));
    html!(
        "<section class=events><h2>What happened last</h2>{}{}</section>",
        lines(newest),
        all(older)
    )
}

fn footer(overview: &Overview, may_sign_out: bool) -> Html {
    let summary = &overview.summary;
    let mut versions: Vec<_> = summary.nodes.iter().filter_map(|n| n.version.as_deref()).collect();
    versions.sort_unstable();
    versions.dedup();
    let too_old = summary.names(|node| node.is_up() && node.version.is_none());
    let versions = match (&versions[..], &too_old[..]) {
        ([version], []) => format!("Version {version} on all nodes that are up"),
        (_, []) => format!("Versions {}", list(&versions)),
        _ => format!("No figures from release 0.1.0 on {}", list(&too_old)),
    };
    // The cookie does not open the other routes.
    let links = if may_sign_out {
        html!("<form method=post action=sign-out><button>Sign out</button></form>")
    } else {
        html!("<a href=metrics>Metrics for Prometheus</a><a href='v1/overview'>JSON</a>")
    };
    html!(
        "<footer><div><p class=pace>Asks this node every {} s while you look</p><p>{}</p>{}</div></footer>",
        overview.refresh_seconds,
        versions,
        links
    )
}
