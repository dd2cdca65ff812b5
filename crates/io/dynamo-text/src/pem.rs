//! Files of certificates and keys.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::decoder::invalid;
use crate::whole::read;

const DASHES: &str = "-----";

/// Reads a PEM file, so that a parser finds every section that it has.
///
/// # Errors
/// As for [`read`]. Also if the file is binary, or ends within a section.
pub fn read_pem(path: &Path) -> io::Result<String> {
    match read(path) {
        Err(error) if error.kind() == ErrorKind::InvalidData => Err(invalid(
            "the file is not PEM, which is text that begins with -----BEGIN; convert DER with \
             `openssl x509` or `openssl pkey` and `-inform der`, and .p12 with `openssl pkcs12 -nodes`",
        )),
        text => separate_sections(&text?),
    }
}

/// Parsers pass over text between sections. So they would silently miss a section that `cat` has
/// joined to the last line of another, or whose first line is not written yet.
fn separate_sections(text: &str) -> io::Result<String> {
    let begin = format!("{DASHES}BEGIN ");
    let text = text
        .replace('\u{feff}', "")
        .replace(&format!("{DASHES}{begin}"), &format!("{DASHES}\n{begin}"));
    let last_line = text.trim_end().lines().next_back().unwrap_or_default().trim();
    let is_ruler = last_line.starts_with("------");
    let is_end = last_line.contains("-----END ") && last_line.ends_with(DASHES);
    let ends_in_boundary =
        text.contains(&begin) && last_line.starts_with('-') && !is_ruler && !is_end;
    if ends_in_boundary || text.matches(&begin).count() > text.matches("-----END ").count() {
        return Err(invalid("the file ends within a section, so it may be half written"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECTION: &str = "-----BEGIN X-----\nAAAA\n-----END X-----";

    #[test]
    fn joined_sections_are_separated_and_no_half_of_one_is_accepted() {
        let chain = format!("{SECTION}\n{SECTION}");
        assert_eq!(separate_sections(&format!("{SECTION}{SECTION}")).unwrap(), chain);
        assert_eq!(separate_sections(&format!("{SECTION}\u{feff}{SECTION}")).unwrap(), chain);
        for length in SECTION.len() + 2..chain.len() {
            assert!(separate_sections(&chain[..length]).is_err(), "{}", &chain[..length]);
        }
        assert!(
            separate_sections(&format!("Bag Attributes\n{chain}\n# a note\n--------\n")).is_ok()
        );
    }
}
