//! How `get` shows values on a terminal if there are several, or if one is binary.
//!
//! A value or content type never reaches the terminal with control characters, which could hide text
//! or steer the terminal.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::SiblingReply;
use dynamo_json::timestamp;
use indicatif::HumanBytes;

use crate::arguments::ObjectArguments;
use crate::output::steers;

/// The versions of an object, oldest first, and what the reader can do with them.
pub(super) fn for_a_person(
    config: Option<&Path>,
    name: &ObjectArguments,
    siblings: &[SiblingReply],
) -> String {
    let name = typed(name);
    let dynamo = program(config);
    if let [one] = siblings {
        return format!("{}\nSave it with: {dynamo} get {name} > FILE\n", described(one));
    }
    let mut oldest_first: Vec<&SiblingReply> = siblings.iter().collect();
    oldest_first.sort_by_key(|sibling| sibling.written_at);
    let mut shown = format!("{} concurrent versions:\n", siblings.len());
    for (sibling, number) in oldest_first.into_iter().zip(1..) {
        let value = text(&sibling.value).map_or_else(|| described(sibling), str::to_owned);
        let value = value.strip_suffix('\n').unwrap_or(&value);
        let mut time = timestamp(sibling.written_at);
        time.extend(sibling.expires_at.map(|moment| format!(", expires {}", timestamp(moment))));
        shown.push_str(&format!("\n--- {number}, written {time}\n{value}\n"));
    }
    shown.push_str(&format!("\nReplace them all with: {dynamo} put --replace {name} VALUE\n"));
    shown
}

/// The start of a suggested command. Without the user's file, it could reach another cluster.
pub(super) fn program(config: Option<&Path>) -> String {
    config.map_or_else(
        || "dynamo".to_owned(),
        |file| format!("dynamo --config {}", dynamo_text::shell_word(&file.to_string_lossy())),
    )
}

/// The value as text, if a terminal shows all of it as it is.
pub(super) fn text(value: &[u8]) -> Option<&str> {
    let text = str::from_utf8(value).ok()?;
    // A carriage return is harmless at the end of a line. Elsewhere the rest of the line would be
    // written over its beginning.
    let is_harmless = |line: &str| {
        let line = line.strip_suffix('\r').unwrap_or(line);
        !line.contains(|c: char| steers(c) && c != '\t')
    };
    text.split('\n').all(is_harmless).then_some(text)
}

fn described(sibling: &SiblingReply) -> String {
    let size = HumanBytes(sibling.value.len() as u64);
    let content_type = String::from_utf8_lossy(&sibling.content_type);
    format!("(binary: {size} of {})", content_type.escape_debug())
}

/// The arguments that name the object, quoted for a shell.
fn typed(name: &ObjectArguments) -> String {
    let ObjectArguments { bucket, key, key_base64 } = name;
    if *key_base64 {
        format!("--key-base64 {bucket} {key}")
    } else if key.starts_with('-') || key.contains(steers) {
        format!("--key-base64 {bucket} {}", STANDARD.encode(key))
    } else {
        format!("{bucket} {}", dynamo_text::shell_word(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_client::Bucket;

    #[test]
    fn text_is_what_cannot_steer_a_terminal() {
        for shown in ["", "milk", "a\tb\r\nc\n", "Grüße 🛒"] {
            assert_eq!(text(shown.as_bytes()), Some(shown));
        }
        for hidden in ["\u{1b}[2J", "seen\rhidden", "bell\u{7}", "\u{9b}2J", "\u{7f}", "a\r\r\n"] {
            assert_eq!(text(hidden.as_bytes()), None, "{hidden:?}");
        }
        assert_eq!(text(&[0xff]), None);
    }

    #[test]
    fn an_object_is_named_so_that_a_shell_reads_it_back() {
        let typed = |key: &str, key_base64| {
            let bucket = Bucket::new("b".to_owned()).unwrap();
            typed(&ObjectArguments { bucket, key: key.to_owned(), key_base64 })
        };
        assert_eq!(typed("a/b", false), "b a/b");
        assert_eq!(typed("it's $HOME", false), r"b 'it'\''s $HOME'");
        assert_eq!(typed("-k", false), "--key-base64 b LWs=");
        assert_eq!(typed("\u{1b}", false), "--key-base64 b Gw==");
        assert_eq!(typed("/wA=", true), "--key-base64 b /wA=");
    }
}
