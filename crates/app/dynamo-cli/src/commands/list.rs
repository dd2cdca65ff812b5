//! `list`.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::{Client, Key};
use serde_json::json;

use super::reading::listing;
use crate::arguments::ListArguments;
use crate::output;
use crate::output::counted_as;

pub(super) async fn list(client: &Client, arguments: ListArguments) -> anyhow::Result<ExitCode> {
    let after = arguments.after.clone().map(Key::new).transpose()?;
    let mut list = listing(client, &arguments.bucket, after, arguments.read.r)
        .prefix(arguments.prefix.clone());
    let mut left = arguments.limit.unwrap_or(usize::MAX);
    if let Ok(few) = u32::try_from(left) {
        list = list.page_size(few);
    }
    let end = if arguments.null { b'\0' } else { b'\n' };
    let on_terminal = io::stdout().is_terminal();
    let mut escaped = 0_u64;
    while left > 0
        && let Some(keys) = list.next_page().await?
    {
        let mut page = Vec::new();
        for key in keys.iter().take(left).map(Key::as_bytes) {
            if arguments.json {
                let json = match str::from_utf8(key) {
                    Ok(text) if !arguments.key_base64 => json!({ "key": text }),
                    _ => json!({ "key_base64": STANDARD.encode(key) }),
                };
                page.extend(json.to_string().bytes());
            } else if arguments.key_base64 {
                page.extend(STANDARD.encode(key).bytes());
            } else if on_terminal || key.contains(&end) {
                // A script would take a key that contains the separator for two other keys.
                let shown = output::harmless(key);
                escaped += u64::from(shown.len() != key.len());
                page.extend(shown.bytes());
            } else {
                page.extend_from_slice(key);
            }
            page.push(end);
        }
        left = left.saturating_sub(keys.len());
        output::bytes(&page, false)?;
    }
    if escaped > 0 {
        output::note(&format!(
            "warning: {} escaped; --json prints keys exactly",
            counted_as(escaped, "key is", "keys are")
        ));
    }
    Ok(ExitCode::SUCCESS)
}
