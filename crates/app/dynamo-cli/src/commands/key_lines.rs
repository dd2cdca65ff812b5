//! Turns keys into the lines that `list` and `changes` print.

use std::io::{self, IsTerminal as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::Key;
use serde_json::json;

use crate::arguments::KeyFormatArguments;
use crate::output::{self, counted_as};

pub(super) struct KeyLines {
    format: KeyFormatArguments,
    on_terminal: bool,
    /// The keys that were escaped since the last warning.
    escaped: u64,
}

impl KeyLines {
    pub(super) fn new(format: KeyFormatArguments) -> Self {
        Self { format, on_terminal: io::stdout().is_terminal(), escaped: 0 }
    }

    /// For the input of another program, even if stdout is a terminal.
    pub(super) fn for_program(format: KeyFormatArguments) -> Self {
        Self { format, on_terminal: false, escaped: 0 }
    }

    /// The bytes to write.
    pub(super) fn of(&mut self, keys: &[Key]) -> Vec<u8> {
        let end = if self.format.null { b'\0' } else { b'\n' };
        let mut lines = Vec::new();
        for key in keys.iter().map(Key::as_bytes) {
            if self.format.json {
                let json = match str::from_utf8(key) {
                    Ok(text) if !self.format.key_base64 => json!({ "key": text }),
                    _ => json!({ "key_base64": STANDARD.encode(key) }),
                };
                lines.extend(json.to_string().bytes());
            } else if self.format.key_base64 {
                lines.extend(STANDARD.encode(key).bytes());
            } else if self.on_terminal || key.contains(&end) {
                // A script would take a key that contains the separator for two other keys.
                let shown = output::harmless(key);
                self.escaped += u64::from(shown.len() != key.len());
                lines.extend(shown.bytes());
            } else {
                lines.extend_from_slice(key);
            }
            lines.push(end);
        }
        lines
    }

    /// Warns if keys were escaped since the last call.
    pub(super) fn warn_of_escapes(&mut self) {
        let escaped = std::mem::take(&mut self.escaped);
        if escaped > 0 {
            output::note(&format!(
                "warning: {} escaped; --json prints keys exactly",
                counted_as(escaped, "key is", "keys are")
            ));
        }
    }
}
