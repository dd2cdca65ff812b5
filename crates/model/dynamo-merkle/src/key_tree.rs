//! A hash tree that computes positions and digests from keys and values.

use alloc::vec::Vec;

use dynamo_types::{PartitionCount, Position};
use thiserror::Error;

use crate::descent::differing_leaves;
use crate::digest::{ItemDigest, Sum, TreeKey};
use crate::node_path::NodePath;
use crate::tree::SumTree;

/// A summary of a table, of fixed size, that shows in which groups of keys two tables differ.
///
/// The tree keeps no rows. So to change a row, [`remove`](Self::remove) its old value and
/// [`add`](Self::add) the new one.
///
/// ```
/// use dynamo_merkle::KeyTree;
///
/// let secret = [7; 32];
/// let (mut here, mut there) = (KeyTree::new(&secret, 3), KeyTree::new(&secret, 3));
/// here.add("alice", "1");
/// here.add("bob", "2");
/// there.add("alice", "1");
///
/// let received = KeyTree::from_bytes(&secret, &there.to_bytes())?;
/// assert_eq!(here.differing_leaves(&received), [here.leaf_of("bob")]);
/// # Ok::<(), dynamo_merkle::DecodeTreeError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyTree {
    secret: TreeKey,
    sums: SumTree,
}

/// Bytes cannot be read as a tree, because no tree has their length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("no hash tree has {length} bytes")]
#[non_exhaustive]
pub struct DecodeTreeError {
    /// The length of the input. That of a tree is a power of 16.
    pub length: usize,
}

impl KeyTree {
    /// An empty tree with 16^depth leaves. The depth is capped at [`NodePath::DEPTH_MAX`]. Trees
    /// with different secrets differ in every leaf that has rows.
    #[must_use]
    pub fn new(secret: &[u8; 32], depth: u8) -> Self {
        Self { secret: TreeKey::derive(secret), sums: SumTree::new(whole_ring(), depth) }
    }

    /// Adds a row that the tree does not contain. A version or hash can stand for the value.
    pub fn add(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let digest = ItemDigest::of(&self.secret, key.as_ref(), value.as_ref());
        self.sums.add(Position::of_bytes(key), digest);
    }

    /// Undoes the [`add`](Self::add) of exactly this key and value.
    pub fn remove(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let digest = ItemDigest::of(&self.secret, key.as_ref(), value.as_ref());
        self.sums.remove(Position::of_bytes(key), digest);
    }

    /// The leaf of a key. It depends only on the key and the depth, so a table can be indexed by it.
    #[must_use]
    pub fn leaf_of(&self, key: impl AsRef<[u8]>) -> NodePath {
        self.sums.leaf_of(Position::of_bytes(key))
    }

    /// The leaves of this tree whose rows may differ from the other tree's, in ascending order. If
    /// the other tree is shallower, these are all leaves below its differing ones.
    #[must_use]
    pub fn differing_leaves(&self, other: &Self) -> Vec<NodePath> {
        let mut leaves = differing_leaves(&self.sums, &other.sums);
        for _ in other.sums.depth()..self.sums.depth() {
            leaves = leaves.into_iter().flat_map(NodePath::children).collect();
        }
        leaves.sort_unstable();
        leaves
    }

    /// The sums underneath. Compare their [roots](SumTree::root) first, and use a
    /// [`Descent`](crate::Descent) to send less than the whole tree.
    #[must_use]
    pub fn sums(&self) -> &SumTree {
        &self.sums
    }

    /// The sums of all leaves, 16 big-endian bytes each. The secret is not among them.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.sums.leaves().flat_map(|sum| sum.0.to_be_bytes()).collect()
    }

    /// Restores a tree from [`to_bytes`](Self::to_bytes). A damaged byte makes its leaf differ.
    ///
    /// # Errors
    /// If the length fits no depth.
    pub fn from_bytes(secret: &[u8; 32], bytes: &[u8]) -> Result<Self, DecodeTreeError> {
        let (leaves, rest) = bytes.as_chunks();
        let leaves = leaves.iter().map(|sum| Sum(u128::from_be_bytes(*sum)));
        let sums = SumTree::from_leaves(whole_ring(), leaves).filter(|_| rest.is_empty());
        let sums = sums.ok_or(DecodeTreeError { length: bytes.len() })?;
        Ok(Self { secret: TreeKey::derive(secret), sums })
    }
}

fn whole_ring() -> PartitionCount {
    PartitionCount::new(1).expect("1 is a power of two")
}
