//! Identities of clusters, nodes, actors and client requests.

use core::fmt;
use core::str::FromStr;

use thiserror::Error;

/// Why a text is not an identity. An identity is written as exactly the hexadecimal digits of its
/// width.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("expected {expected} hexadecimal digits, found {found} characters or other signs")]
pub struct ParseIdError {
    /// How many digits the identity has.
    pub expected: usize,
    /// How many characters were given.
    pub found: usize,
}

macro_rules! hexadecimal_id {
    ($(#[$doc:meta])* $name:ident($integer:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $integer);

        impl $name {
            /// How many digits the written form has.
            pub const DIGITS: usize = size_of::<$integer>() * 2;
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:0width$x}", self.0, width = Self::DIGITS)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let refused = ParseIdError { expected: Self::DIGITS, found: text.chars().count() };
                if text.len() != Self::DIGITS || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
                    return Err(refused);
                }
                <$integer>::from_str_radix(text, 16).map($name).map_err(|_| refused)
            }
        }
    };
}

hexadecimal_id! {
    /// A cluster. The id is chosen at genesis, and nodes of different clusters refuse each other.
    ClusterId(u128)
}

hexadecimal_id! {
    /// A node. The id is derived from the node's public key, so it survives a new address and an
    /// empty disk.
    NodeId(u64)
}

impl NodeId {
    /// The id for a name, in programs that identify nodes by name instead of by key. It is a 64-bit
    /// hash, the same on every platform and in every release.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let hash = blake3::hash(name.as_bytes());
        Self(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

hexadecimal_id! {
    /// One incarnation of a node (protocol rule 1). A restarted node mints dots under a new
    /// actor, so it never reuses a dot, even if its disk has lost some.
    ActorId(u64)
}

hexadecimal_id! {
    /// One logical request of a client. All its retries carry the same id.
    RequestId(u128)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn the_written_form_reads_back() {
        let id = NodeId(0x00ab_cdef_0123_4567);
        assert_eq!(id.to_string(), "00abcdef01234567");
        assert_eq!(id.to_string().parse(), Ok(id));
    }

    #[test]
    fn signs_and_wrong_lengths_are_refused() {
        for text in ["", "+bcdef0123456789", "0abcdef01234567", "g0abcdef01234567"] {
            assert!(text.parse::<NodeId>().is_err(), "{text:?} was accepted");
        }
    }
}
