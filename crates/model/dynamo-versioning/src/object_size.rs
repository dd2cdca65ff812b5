//! The limit on the bytes of an object, checked by the coordinator of a put (protocol rule 7).

use dynamo_types::limits::OBJECT_BYTES_MAX;
use thiserror::Error;

use crate::put::Put;
use crate::record::Record;
use crate::sibling::Content;

/// Bytes that a version takes in a reply besides its value and content type.
const VERSION_BYTES: usize = 64;

/// A put is refused: all versions of its object would take too many bytes together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the key would hold {wanted} bytes, {max} are allowed, and {kept} of them are in versions that \
     the put does not replace"
)]
pub struct ObjectTooLarge {
    /// Bytes of the versions that the put does not replace.
    pub kept: usize,
    /// The same with the new version.
    pub wanted: usize,
    /// The most bytes that all versions of a key may have together.
    pub max: usize,
}

/// Checks that all versions of an object still fit into one reply after a put.
///
/// # Errors
/// Refuses a put that makes the object larger, and larger than [`OBJECT_BYTES_MAX`]. A delete always
/// passes, and so does a put that replaces all versions.
pub fn check_object_size(record: &Record, put: &Put) -> Result<(), ObjectTooLarge> {
    let (mut kept, mut replaced) = (0, 0);
    for sibling in record.siblings() {
        let is_replaced = put.covers_all_held || put.context.contains(sibling.dot);
        *(if is_replaced { &mut replaced } else { &mut kept }) += bytes_of(&sibling.content);
    }
    let new = bytes_of(&put.content);
    let wanted = kept + new;
    if wanted > OBJECT_BYTES_MAX && new > replaced {
        return Err(ObjectTooLarge { kept, wanted, max: OBJECT_BYTES_MAX });
    }
    Ok(())
}

/// What a version adds to a reply. Replies do not show tombstones.
fn bytes_of(content: &Content) -> usize {
    match content {
        Content::Value { bytes, content_type } => VERSION_BYTES + content_type.len() + bytes.len(),
        Content::Tombstone => 0,
    }
}
