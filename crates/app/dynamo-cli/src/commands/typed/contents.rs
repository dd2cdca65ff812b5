//! Prints a typed value as text: a string as it is, and a collection with one entry a line.

use std::io::{self, IsTerminal as _};

use dynamo_client::{Contents, WallTime};
use indicatif::HumanBytes;

use crate::commands::versions;
use crate::output;

/// A tab separates a field from its value, and a member from its score. With `raw`, a terminal gets
/// the same bytes as a pipe.
pub(super) fn print(contents: &Contents, raw: bool) -> io::Result<()> {
    let mut lines = Lines { on_terminal: !raw && io::stdout().is_terminal(), ..Lines::default() };
    match contents {
        Contents::String(bytes) if lines.on_terminal && versions::text(bytes).is_none() => {
            let size = HumanBytes(bytes.len() as u64);
            return output::line(&format!("(binary: {size}); a pipe or a file gets the bytes"));
        }
        Contents::String(bytes) => return output::bytes(bytes, !raw),
        Contents::Set(members) => members.iter().for_each(|member| lines.add(member, b'\n')),
        Contents::Hash(fields) => {
            for (name, value) in fields {
                lines.add(name, b'\t');
                lines.add(value, b'\n');
            }
        }
        Contents::SortedSet(members) => {
            for (member, score) in members {
                lines.add(member, b'\t');
                lines.add(score.get().to_string().as_bytes(), b'\n');
            }
        }
    }
    output::bytes(&lines.text, false)?;
    if lines.escaped > 0 {
        let count = lines.escaped;
        output::note(&format!("warning: {count} entries are escaped; --json prints them exactly"));
    }
    Ok(())
}

/// Tells a person when the value expires.
pub(super) fn note_deadline(expires_at: Option<WallTime>) {
    if let Some(moment) = expires_at.filter(|_| io::stdout().is_terminal()) {
        output::note(&format!("expires at {}", dynamo_json::timestamp(moment)));
    }
}

#[derive(Default)]
struct Lines {
    on_terminal: bool,
    text: Vec<u8>,
    escaped: u64,
}

impl Lines {
    fn add(&mut self, bytes: &[u8], end: u8) {
        // A script would take an entry that contains a separator for two.
        if self.on_terminal || bytes.contains(&b'\n') || bytes.contains(&end) {
            let shown = output::harmless(bytes);
            self.escaped += u64::from(shown.len() != bytes.len());
            self.text.extend(shown.bytes());
        } else {
            self.text.extend_from_slice(bytes);
        }
        self.text.push(end);
    }
}
