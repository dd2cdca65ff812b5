//! Hash trees of additive keyed digests that can be updated in place and folded to one shape.
//!
#![doc = include_str!("../README.md")]
//!
//! # How it works
//! Two replicas of a partition find out whether they hold the same records, and if not where they
//! differ, by comparing a few sums (Paper §4.7). Each record has a digest; a leaf is the wrapping
//! 128-bit sum of the digests of its records, an inner node the sum of its sixteen children. Sums
//! make three things cheap that a tree of hashes does not allow: a write is a subtraction and an
//! addition on one path, with no other record read; a tree can be folded to fewer leaves without
//! reading any; and it is the same tree whatever the order of the writes.
//!
//! Whoever chooses the keys of records could make sums of plain hashes cancel out. Therefore the
//! digests are keyed with a secret of the cluster.
//!
//! [`KeyTree`] is such a tree over keys and values, and has an example. [`SumTree`] takes positions
//! and digests instead, and covers one partition of a ring.
//!
//! [`iblt`] then finds the differing records of a leaf. It is a rateless invertible Bloom lookup
//! table, so its size follows the difference, not the leaf.
//!
//! Reading order: [`digest`], [`node_path`], [`tree`], [`descent`], [`iblt`].
//!
//! This crate sends nothing: it knows no messages, no storage and no clock.
#![no_std]

extern crate alloc;

pub mod descent;
pub mod digest;
pub mod iblt;
mod key_tree;
pub mod node_path;
pub mod tree;

pub use descent::{Descent, differing_leaves};
pub use digest::{ItemDigest, ShortSum, Sum, TreeKey};
pub use key_tree::{DecodeTreeError, KeyTree};
pub use node_path::NodePath;
pub use tree::{GrowError, SumTree};

pub use dynamo_types::{
    Bucket, BucketError, Bytes, Key, KeyError, ObjectName, PartitionCount, PartitionCountError,
    PartitionId, Position,
};
