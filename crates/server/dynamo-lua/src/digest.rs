//! SHA-1, by which clients name their scripts.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

/// The digest of the concatenated parts, as 40 lower-case hex digits.
pub fn sha1_hex(parts: &mut dyn Iterator<Item = &[u8]>) -> String {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.for_each(|part| context.update(part));
    let digest = context.finish();
    let nibbles = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles.map(|nibble| char::from(b"0123456789abcdef"[usize::from(nibble)])).collect()
}
