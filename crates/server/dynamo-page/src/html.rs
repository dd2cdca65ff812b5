//! HTML in which all text is escaped, and the small elements that several parts of the page use.

use std::fmt::Display;

use dynamo_overview::advice::Command;
use dynamo_overview::facts::Time;
use dynamo_overview::words::readable;
use dynamo_types::Key;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

/// Markup that is safe to send.
#[derive(Debug, Default)]
pub(crate) struct Html(pub(crate) String);

/// Like `format!`, but escapes each argument that is not [`Html`]. Attributes must be in quotes.
///
/// `concat!` keeps the template from capturing variables, which would pass unescaped.
macro_rules! html {
    ($template:literal $(, $argument:expr)* $(,)?) => {
        Html(std::fmt::format(format_args!(
            concat!($template) $(, $crate::html::Content::markup(&$argument))*
        )))
    };
}
pub(crate) use html;

pub(crate) trait Content {
    fn markup(&self) -> String;
}

impl Content for Html {
    fn markup(&self) -> String {
        self.0.clone()
    }
}

impl<T: Display> Content for T {
    fn markup(&self) -> String {
        let mut markup = String::new();
        for character in self.to_string().chars() {
            match character {
                '&' => markup.push_str("&amp;"),
                '<' => markup.push_str("&lt;"),
                '>' => markup.push_str("&gt;"),
                '"' => markup.push_str("&quot;"),
                '\'' => markup.push_str("&#39;"),
                other => markup.push(other),
            }
        }
        markup
    }
}

/// The parts one after the other. An `Option` is one part or none.
pub(crate) fn all(parts: impl IntoIterator<Item = Html>) -> Html {
    Html(parts.into_iter().map(|part| part.0).collect())
}

/// A message that is also printed at terminals, with the parts between backticks as code.
pub(crate) fn prose(mut text: &str) -> Html {
    let mut parts = Vec::new();
    while let Some((before, rest)) = text.split_once('`')
        && let Some((code, after)) = rest.split_once('`')
    {
        parts.push(html!("{}<code>{}</code>", before, code));
        text = after;
    }
    html!("{}{}", all(parts), text)
}

/// A time in UTC, which the script turns into the reader's time.
pub(crate) fn time(time: Time) -> Html {
    let text = time.to_string();
    html!("<time datetime='{}'>{} {} UTC</time>", text, &text[..10], &text[11..19])
}

pub(crate) fn command(command: &Command) -> Html {
    html!(
        "<p class=command><b>{}</b> <span><code>{}</code><button class=copy>Copy</button></span></p>",
        command.purpose,
        command.command
    )
}

/// The value of a query parameter.
pub(crate) fn encoded(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

pub(crate) fn bucket_link(bucket: &str) -> Html {
    html!("<a href='?q={}/'>{}</a>", encoded(bucket.as_bytes()), bucket)
}

/// The link's text shows control characters as escapes.
pub(crate) fn key_link(bucket: &str, key: &Key) -> Html {
    html!(
        "<a href='?q={}/{}'>{}</a>",
        encoded(bucket.as_bytes()),
        encoded(key.as_bytes()),
        readable(key)
    )
}
