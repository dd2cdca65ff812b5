//! The optional first line of a script: `#!lua flags=no-writes,allow-oom`.

use crate::failure::excerpt;

/// The flags of Redis 7.0. Only `no-writes` has a meaning here.
const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// Whether the script has a valid shebang line with the flag `no-writes`. The
/// [`Host`](crate::Host) must enforce the flag.
pub fn declares_no_writes(text: &[u8]) -> bool {
    text.len() <= crate::TEXT_BYTES_MAX && parse(text).is_ok_and(|parsed| parsed.no_writes)
}

pub(crate) struct Parsed<'a> {
    no_writes: bool,
    /// Keeps the end of the shebang line, so that lines keep their numbers.
    pub(crate) body: &'a [u8],
}

/// The error is Redis's text, without its code.
pub(crate) fn parse(text: &[u8]) -> Result<Parsed<'_>, String> {
    if !text.starts_with(b"#!") {
        return Ok(Parsed { no_writes: false, body: text });
    }
    let end = memchr::memchr(b'\n', text).ok_or("Invalid script shebang")?;
    let (line, body) = text.split_at(end);
    let line = String::from_utf8_lossy(line);
    if ['"', '\''].iter().any(|quote| line.matches(*quote).count() % 2 == 1) {
        return Err("Invalid engine in script shebang".into());
    }
    let line = line.replace(['"', '\''], "");
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("Unexpected engine in script shebang: {}", excerpt(engine.as_bytes())));
    }
    let mut no_writes = false;
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags
            .ok_or_else(|| format!("Unknown lua shebang option: {}", excerpt(word.as_bytes())))?;
        for flag in flags.split(',').filter(|_| !flags.is_empty()) {
            if !FLAGS.contains(&flag) {
                return Err(format!(
                    "Unexpected flag in script shebang: {}",
                    excerpt(flag.as_bytes())
                ));
            }
            no_writes |= flag == "no-writes";
        }
    }
    Ok(Parsed { no_writes, body })
}
