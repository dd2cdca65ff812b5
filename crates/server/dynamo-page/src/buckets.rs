//! The table of the largest buckets.

use std::cmp::Reverse;

use dynamo_messages::BucketSize;
use dynamo_overview::words::{decimal, number};

use crate::html::{Html, all, bucket_link, html, prose};

/// The rows that fit below the nodes. The command lists all buckets.
const ROWS_MAX: usize = 12;

/// What the node has found out about the buckets.
#[derive(Debug)]
pub enum Buckets {
    /// The buckets that hold values.
    Found {
        /// In any order.
        sizes: Vec<BucketSize>,
        /// Whether there may be others.
        more: bool,
    },
    /// The buckets cannot be listed now, for this reason.
    Unknown(String),
    /// The reader may know none of them.
    Hidden,
}

pub(crate) fn section(buckets: &Buckets) -> Html {
    let body = match buckets {
        Buckets::Hidden => return html!("<section class=buckets></section>"),
        Buckets::Unknown(why) => html!("<p class=quiet>Not known now: {}</p>", prose(why)),
        Buckets::Found { sizes, more: false } if sizes.is_empty() => {
            html!("<p class=quiet>No bucket holds a value.</p>")
        }
        Buckets::Found { sizes, more } => table(sizes, *more),
    };
    html!("<section class=buckets><h2>Buckets</h2>{}</section>", body)
}

fn table(sizes: &[BucketSize], more: bool) -> Html {
    let mut largest: Vec<&BucketSize> = sizes.iter().collect();
    largest.sort_by_key(|size| Reverse(size.bytes));
    let rows = largest.iter().take(ROWS_MAX).map(|size| {
        let is_grouped = size.bucket.is_grouped();
        let qualifier = match (size.is_exact, is_grouped) {
            (true, _) => "",
            (false, true) => "roughly ",
            (false, false) => "about ",
        };
        html!(
            "<tr><th>{0}{4}<td class=number>{1}{2}<td class=number>{1}{3}",
            bucket_link(size.bucket.as_str()),
            qualifier,
            number(size.keys),
            bytes(size.bytes),
            all(is_grouped.then(|| html!(" <span class=quiet>{}</span>", "grouped")))
        )
    });
    let others =
        html!("<p class=quiet><code>dynamo bucket list --all</code> shows the others.</p>");
    html!(
        "<table><thead><tr><th>Bucket<th class=number>Keys<th class=number>Size</thead>\
         <tbody>{}</table>{}",
        all(rows),
        all((more || sizes.len() > ROWS_MAX).then_some(others))
    )
}

/// `512 B`, `19.5 kB`, `120 GB`.
pub(crate) fn bytes(bytes: u64) -> String {
    let units = [(1e12, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    match units.into_iter().find(|(unit, _)| bytes as f64 >= *unit) {
        Some((unit, name)) => format!("{} {name}", decimal(bytes as f64 / unit)),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::Bucket;

    use super::*;

    #[test]
    fn the_largest_buckets_come_first_and_estimates_say_so() {
        let size = |keys: u64| BucketSize {
            bucket: Bucket::new(format!("b{keys}")).unwrap(),
            keys,
            bytes: keys * 1500,
            is_exact: keys < 13,
        };
        let page = section(&Buckets::Found { sizes: (1..=13).map(size).collect(), more: false }).0;
        let first = "<tbody><tr><th><a href='?q=b13/'>b13</a><td class=number>about 13<td class=number>about 19.5 kB";
        assert!(page.contains(first) && page.contains(">b2</a><td class=number>2<"), "{page}");
        assert!(!page.contains(">b1<") && page.contains("shows the others"), "{page}");
    }

    #[test]
    fn a_grouped_bucket_has_a_label_an_encoded_link_and_a_rough_size() {
        let bucket = Bucket::parse("+b").unwrap();
        let sizes = vec![BucketSize { bucket, keys: 7, bytes: 70, is_exact: false }];
        let page = section(&Buckets::Found { sizes, more: false }).0;
        let row = "<a href='?q=%2Bb/'>+b</a> <span class=quiet>grouped</span>\
                   <td class=number>roughly 7<td class=number>roughly 70 B";
        assert!(page.contains(row), "{page}");
    }
}
