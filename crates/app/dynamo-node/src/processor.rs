//! Checks that the processor can run RocksDB, which would otherwise end with an illegal instruction.

use thiserror::Error;

/// The processor lacks instructions that this build uses.
#[derive(Debug, Error)]
#[error(
    "this build needs a processor with {0}; give the virtual machine a newer processor model, such \
     as `host`, or build the programs on this machine"
)]
pub struct MissingInstructions(String);

pub(crate) fn check() -> Result<(), MissingInstructions> {
    require(&[
        #[cfg(all(rocksdb_sse42, target_arch = "x86_64"))]
        ("SSE4.2", is_x86_feature_detected!("sse4.2")),
        #[cfg(all(rocksdb_sse42, target_arch = "x86_64"))]
        ("PCLMULQDQ", is_x86_feature_detected!("pclmulqdq")),
    ])
}

fn require(features: &[(&str, bool)]) -> Result<(), MissingInstructions> {
    let missing = features.iter().filter(|(_, is_present)| !is_present);
    let missing: Vec<_> = missing.map(|(name, _)| *name).collect();
    if missing.is_empty() { Ok(()) } else { Err(MissingInstructions(missing.join(" and "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_instructions_are_named() {
        let refused = require(&[("SSE4.2", true), ("PCLMULQDQ", false)]).unwrap_err().to_string();
        assert!(refused.starts_with("this build needs a processor with PCLMULQDQ;"), "{refused}");
        check().unwrap();
    }
}
