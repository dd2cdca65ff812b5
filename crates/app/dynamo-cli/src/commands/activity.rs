//! `top` and `slowlog`.

use std::process::ExitCode;

use anyhow::Context as _;
use dynamo_activity::{Activity, Load, LoadRow, LoggedRequest, ReportedKey};
use dynamo_client::Client;
use serde_json::json;

use crate::arguments::ActivityArguments;
use crate::output::{self, harmless};

pub(super) async fn top(
    client: &Client,
    arguments: &ActivityArguments,
) -> anyhow::Result<ExitCode> {
    let Activity { missing_nodes, hottest, largest, most_siblings, load, .. } =
        fetch(client, arguments).await?;
    match load.as_ref().map(|load| load.missing_nodes.join(", ")) {
        None => output::note("warning: the answering node is too old to list clients and buckets"),
        Some(names) if names.is_empty() => {}
        Some(names) => output::note(&format!(
            "warning: the tables of clients and buckets lack the requests at {names}, whose release is too old"
        )),
    }
    if arguments.json {
        output::json(&json!({
            "missing_nodes": missing_nodes,
            "load": load,
            "hottest": hottest,
            "largest": largest,
            "most_siblings": most_siblings,
        }))?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(Load { clients, buckets, clients_by_bucket, .. }) = load {
        load_section("Busiest clients", &["client"], clients)?;
        load_section("Busiest buckets", &["bucket"], buckets)?;
        load_section("Busiest clients by bucket", &["client", "bucket"], clients_by_bucket)?;
    }
    let rows = hottest.into_iter().map(|it| {
        let [reads, writes] =
            [it.reads_per_second, it.writes_per_second].map(|rate| format!("{rate:.2}"));
        vec![reads, writes, it.bucket, text(&it.key)]
    });
    section("Hottest keys in the last minute", &["reads/s", "writes/s", "bucket", "key"], rows)?;
    let rows = largest.into_iter().map(|it| vec![it.bytes.to_string(), it.bucket, text(&it.key)]);
    section("\nLargest values in the last 5 to 10 minutes", &["bytes", "bucket", "key"], rows)?;
    let rows = most_siblings.into_iter().map(|it| {
        let siblings = it.siblings.map_or_else(|| "not read".to_owned(), |count| count.to_string());
        vec![siblings, it.rejected_puts.to_string(), it.bucket, text(&it.key)]
    });
    let head = ["siblings", "rejected puts", "bucket", "key"];
    section("\nMost siblings in the last 5 to 10 minutes", &head, rows)?;
    Ok(ExitCode::SUCCESS)
}

fn load_section(title: &str, subjects: &[&str], rows: Vec<LoadRow>) -> std::io::Result<()> {
    let head = ["requests/s", "failed/s", "rejected/s", "bytes in/s", "bytes out/s"];
    let rows = rows.into_iter().map(|it| {
        let requests = [it.requests_per_second, it.failed_per_second, it.rejected_per_second];
        let bytes = [it.received_bytes_per_second, it.sent_bytes_per_second];
        let figures = requests.iter().map(|rate| format!("{rate:.2}"));
        let figures = figures.chain(bytes.iter().map(|rate| format!("{rate:.0}")));
        figures.chain(it.client).chain(it.bucket).collect()
    });
    section(&format!("{title} in the last minute"), &[&head, subjects].concat(), rows)?;
    output::line("")
}

pub(super) async fn slowlog(
    client: &Client,
    arguments: &ActivityArguments,
) -> anyhow::Result<ExitCode> {
    let Activity { missing_nodes, failed, rejected, slow, .. } = fetch(client, arguments).await?;
    if arguments.json {
        output::json(&json!({
            "missing_nodes": missing_nodes,
            "failed": failed,
            "rejected": rejected,
            "slow": slow,
        }))?;
        return Ok(ExitCode::SUCCESS);
    }
    let head = [
        "time",
        "node",
        "ms",
        "error",
        "client",
        "principal",
        "request id",
        "operation",
        "bucket",
        "key",
    ];
    for (title, requests) in
        [("Failed requests", failed), ("\nRejected requests", rejected), ("\nSlow requests", slow)]
    {
        section(title, &head, requests.into_iter().map(request_row))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn request_row(request: LoggedRequest) -> Vec<String> {
    vec![
        format!("{:.19}Z", dynamo_json::timestamp(request.time.0)),
        request.node,
        format!("{:.1}", request.duration_us as f64 / 1e3),
        or_dash(request.error),
        request.client,
        or_dash(request.principal),
        or_dash(request.request_id),
        format!("{} {}", request.protocol, request.operation),
        or_dash(request.bucket),
        or_dash(request.key.as_ref().map(text)),
    ]
}

async fn fetch(client: &Client, arguments: &ActivityArguments) -> anyhow::Result<Activity> {
    let json = client.activity().await?;
    let json = json.context("no connected node reports its activity; that needs release 0.1.5")?;
    let mut activity = Activity::from_json(&json).context("cannot decode the node's report")?;
    activity.truncate(arguments.limit.get());
    if !activity.missing_nodes.is_empty() {
        let names = activity.missing_nodes.join(", ");
        output::note(&format!("warning: no report from {names}, whose requests are missing here"));
    }
    Ok(activity)
}

fn section(
    title: &str,
    head: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> std::io::Result<()> {
    let rows: Vec<Vec<String>> = rows.collect();
    if rows.is_empty() {
        return output::line(&format!("{title}: none"));
    }
    output::line(&format!("{title}:"))?;
    output::table(head, &rows)
}

fn text(key: &ReportedKey) -> String {
    harmless(key.0.as_bytes())
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
