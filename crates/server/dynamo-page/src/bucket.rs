//! The view of one bucket: its settings, and a page of its keys in sorted order.

use bytes::Bytes;
use dynamo_messages::range::RangePage;
use dynamo_types::Bucket;

use crate::html::{Html, all, encoded, html, key_link, prose};

/// A bucket that the reader has opened.
#[derive(Debug)]
pub struct FoundBucket {
    name: Bucket,
    settings: Vec<(String, String)>,
    prefix: Bytes,
    keys: Result<RangePage, String>,
}

impl FoundBucket {
    /// `settings` holds names and values. If the keys could not be listed, `keys` says why.
    #[must_use]
    pub fn new(
        name: Bucket,
        settings: Vec<(String, String)>,
        prefix: Bytes,
        keys: Result<RangePage, String>,
    ) -> Self {
        Self { name, settings, prefix, keys }
    }

    pub(crate) fn section(&self) -> Html {
        let settings = self
            .settings
            .iter()
            .map(|(name, value)| html!("<div><dt>{}</dt><dd><b>{}</b></dd></div>", name, value));
        let grouping = self.name.is_grouped().then(|| {
            let text = "This bucket is grouped: keys that are equal up to their first `/` share a partition.";
            html!("<p class=quiet>{}</p>", prose(text))
        });
        html!(
            "<h2>Bucket {0}</h2>{4}<dl class=settings>{1}</dl>\
             <form action='./'><input type=hidden name=q value='{0}/'>\
             <input name=prefix value='{2}' aria-label='Key prefix' placeholder='Key prefix' \
             autocapitalize=none spellcheck=false><button>List</button></form>{3}",
            self.name,
            all(settings),
            String::from_utf8_lossy(&self.prefix),
            self.key_list(),
            all(grouping)
        )
    }

    fn key_list(&self) -> Html {
        let page = match &self.keys {
            Err(why) => return html!("<p class=alarm>Cannot list the keys: {}</p>", prose(why)),
            Ok(page) if page.keys.is_empty() && page.next.is_none() => {
                return html!("<p class=quiet>No keys found.</p>");
            }
            Ok(page) => page,
        };
        let rows =
            page.keys.iter().map(|key| html!("<li>{}</li>", key_link(self.name.as_str(), key)));
        let next = page.next.as_ref().map(|after| {
            html!(
                "<li><a class=strong href='?q={}/&amp;prefix={}&amp;after={}'>Next page</a></li>",
                encoded(self.name.as_bytes()),
                encoded(&self.prefix),
                encoded(after.as_bytes())
            )
        });
        html!("<ul class=keys>{}</ul>", all(rows.chain(next)))
    }
}
