//! The text that names a version of a linearizable bucket, such as `17-00c0ffee00c0ffee`.

use dynamo_types::ActorId;
use dynamo_versioning::Dot;

/// The fencing token, a hyphen, and 16 hexadecimal digits that tell partitions and clusters apart.
pub fn version_text(version: Dot) -> String {
    format!("{}-{:016x}", version.counter, version.actor.0)
}

/// Accepts only what [`version_text`] writes, so equal versions have equal texts.
pub fn parse_version(text: &str) -> Option<Dot> {
    let (counter, actor) = text.split_once('-')?;
    let version = Dot::new(ActorId(u64::from_str_radix(actor, 16).ok()?), counter.parse().ok()?);
    (version.counter > 0 && version_text(version) == text).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_exactly_one_text() {
        assert_eq!(parse_version("17-00000000000000ab"), Some(Dot::new(ActorId(0xab), 17)));
        for text in ["17", "17-ab", "017-00000000000000ab", "17-00000000000000AB", "-"] {
            assert_eq!(parse_version(text), None, "{text}");
        }
    }
}
