//! The view of slow and failed requests, busy clients and buckets, and notable keys.

use dynamo_activity::{Activity, Load, LoadRow, LoggedRequest, ReportedKey};
use dynamo_overview::facts::Time;
use dynamo_overview::words::{decimal, list, number};

use crate::buckets::bytes;
use crate::html::{Html, all, bucket_link, html, key_link, time};

/// The rows of each table. `dynamo top` and `dynamo slowlog` can show more.
const ROWS_MAX: usize = 10;

pub(crate) fn view(report: &Activity, shows_keys: bool) -> Html {
    let missing = &report.missing_nodes;
    let missing = (!missing.is_empty())
        .then(|| html!("No report from {}, whose requests are missing here.", list(missing)));
    html!(
        "<div class=activity><p class=alarm>{}</p>{}{}{}{}{}</div>",
        all(missing),
        requests("Slow requests", "They took at least log.slow_threshold.", &report.slow),
        requests("Failed requests", "The cluster could not serve them.", &report.failed),
        all(report.load.as_ref().map(load)),
        if shows_keys {
            keys(report)
        } else {
            html!("<p class=quiet>To see keys, sign in with the permission <code>read</code>.</p>")
        },
        requests(
            "Rejected requests",
            "They were invalid, not permitted or over a limit.",
            &report.rejected
        )
    )
}

fn load(load: &Load) -> Html {
    let mut note = "Per second, in the last minute.".to_owned();
    if !load.missing_nodes.is_empty() {
        note += &format!(" Without {}, whose release is too old.", list(&load.missing_nodes));
    }
    let head = |subject: &str| {
        html!(
            "<th>{}<th class=number>Requests<th class=number>Failed<th class='number wide'>Rejected\
             <th class='number wide'>Received<th class='number wide'>Sent",
            subject
        )
    };
    let row = |row: &LoadRow| {
        html!(
            "<tr><th>{}{}<td class=number>{}<td class=number>{}<td class='number wide'>{}\
             <td class='number wide'>{}<td class='number wide'>{}</tr>",
            row.client.as_deref().unwrap_or_default(),
            all(row.bucket.as_deref().map(bucket_link)),
            format!("{:.2}", row.requests_per_second),
            format!("{:.2}", row.failed_per_second),
            format!("{:.2}", row.rejected_per_second),
            bytes(row.received_bytes_per_second as u64),
            bytes(row.sent_bytes_per_second as u64)
        )
    };
    html!(
        "<div class='top load'>{}{}</div>",
        table("Busiest clients", &note, &head("Client"), load.clients.iter().map(row)),
        table("Busiest buckets", &note, &head("Bucket"), load.buckets.iter().map(row))
    )
}

fn keys(report: &Activity) -> Html {
    let row = |bucket: &str, key: &ReportedKey, figures: &[String]| {
        let cells = all(figures.iter().map(|figure| html!("<td class=number>{}", figure)));
        html!("<tr><th>{}{}</tr>", subject(bucket, Some(key)), cells)
    };
    let hottest = report.hottest.iter().map(|it| {
        row(
            &it.bucket,
            &it.key,
            &[it.reads_per_second, it.writes_per_second].map(|rate| format!("{rate:.2}")),
        )
    });
    let largest = report.largest.iter().map(|it| row(&it.bucket, &it.key, &[bytes(it.bytes)]));
    let conflicts = report.most_siblings.iter().map(|it| {
        let siblings = it.siblings.map_or_else(|| "not read".into(), number);
        row(&it.bucket, &it.key, &[siblings, number(it.rejected_puts)])
    });
    let head = |titles: &[&str]| {
        html!("<th>Key{}", all(titles.iter().map(|title| html!("<th class=number>{}", title))))
    };
    let recent = "Seen in the last 5 to 10 minutes.";
    html!(
        "<div class=top>{}{}{}</div>",
        table(
            "Hottest keys",
            "Per second, in the last minute.",
            &head(&["Reads", "Writes"]),
            hottest
        ),
        table("Largest values", recent, &head(&["Size"]), largest),
        table("Most siblings", recent, &head(&["Siblings", "Rejected puts"]), conflicts)
    )
}

fn requests(title: &str, meaning: &str, requests: &[LoggedRequest]) -> Html {
    let rows = requests.iter().map(|request| {
        html!(
            "<tr><td>{}<small>{}</small><th>{} {}<small>{} {}</small>\
             <td>{}<small>{}</small><td class=number>{} ms<small class=alarm>{}</small></tr>",
            time(Time(request.time.0)),
            request.node,
            request.operation,
            all(request.bucket.as_ref().map(|bucket| subject(bucket, request.key.as_ref()))),
            request.protocol,
            request.request_id.as_deref().unwrap_or_default(),
            request.client,
            request.principal.as_deref().unwrap_or("no valid token"),
            decimal(request.duration_us as f64 / 1e3),
            request.error.as_deref().unwrap_or_default()
        )
    });
    table(title, meaning, &html!("<th>Time<th>Request<th>Client<th class=number>Result"), rows)
}

fn subject(bucket: &str, key: Option<&ReportedKey>) -> Html {
    html!("{}{}", bucket_link(bucket), all(key.map(|key| html!("/{}", key_link(bucket, &key.0)))))
}

fn table(title: &str, note: &str, head: &Html, rows: impl ExactSizeIterator<Item = Html>) -> Html {
    let body = match rows.len() {
        0 => html!("<p class=quiet>None reported.</p>"),
        _ => html!(
            "<p class=quiet>{}</p><table><thead><tr>{}</thead><tbody>{}</table>",
            note,
            *head,
            all(rows.take(ROWS_MAX))
        ),
    };
    html!("<section aria-label='{0}'><h2>{0}</h2>{1}</section>", title, body)
}
