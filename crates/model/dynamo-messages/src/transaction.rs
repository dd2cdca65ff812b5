//! Commits and snapshots, which write or read several keys of one group atomically.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_types::limits::{
    COMMIT_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, CONTEXT_TEXT_BYTES_MAX, CONTEXTS_PER_PUT_MAX,
    TRANSACTION_KEYS_MAX,
};
use dynamo_types::{BucketKind, Expiry, Format, ObjectName, RequestId};
use dynamo_versioning::{Content, Dot};

use crate::client::{Failure, Invalid, Options, Receipt};
use crate::linearizable::Precondition;

/// The format that introduced grouped buckets, commits and snapshots.
pub const GROUPS_FROM: Format = Format(7);

/// Applies all of its writes if all of its conditions hold, and otherwise none.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// From 1 to [`TRANSACTION_KEYS_MAX`] operations on different keys of one group, in a `:+` bucket.
    pub operations: Vec<CommitOperation>,
    /// The same in all attempts at one commit, and different for all other writes of its keys.
    pub request: RequestId,
    /// Whether any node may have got an earlier attempt. The leader then asks a majority about each written key.
    pub retry: bool,
    /// Only the timeout and `strict` may be set.
    pub options: Options,
}

/// A put, a delete or a check within a [`Commit`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitOperation {
    /// The object to write or check.
    pub name: ObjectName,
    /// A value for a put, a tombstone for a delete, and `None` for a check.
    pub content: Option<Content>,
    /// For a put: when its value expires, instead of the bucket's expiry.
    pub expiry: Option<Expiry>,
    /// What the key must hold. A check needs a condition or a context.
    pub condition: Option<Precondition>,
    /// Sealed contexts. If there are any, they must have seen the key's current value.
    pub contexts: Vec<String>,
}

/// The result of a [`Commit`] whose conditions held.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The version of each put, in the order of the operations. Deletes and checks have none.
    pub versions: Vec<Dot>,
    /// What the Paxos entry had reached when the node answered; `None` if the commit had only checks.
    pub receipt: Option<Receipt>,
}

/// Reads several keys at one instant.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// From 1 to [`TRANSACTION_KEYS_MAX`] different keys of one group, in a `:+` bucket.
    pub names: Vec<ObjectName>,
    /// Only the timeout and `strict` may be set.
    pub options: Options,
}

impl Commit {
    /// The first attempt at a commit, with the default timeout.
    #[must_use]
    pub fn new(operations: Vec<CommitOperation>, request: RequestId) -> Self {
        Self { operations, request, retry: false, options: Options::default() }
    }

    /// Whether any operation is a put or a delete.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.operations.iter().any(|operation| operation.content.is_some())
    }

    /// Whether a second attempt can never apply the writes again, even if no replica remembers the first.
    /// This holds if a written key must have a certain version, because the first attempt replaces that version.
    #[must_use]
    pub fn is_safe_to_resend(&self) -> bool {
        let replaces_version = |operation: &CommitOperation| {
            operation.content.is_some()
                && matches!(operation.condition, Some(Precondition::Version(_)))
        };
        !self.is_write() || self.operations.iter().any(replaces_version)
    }

    /// The total length of the values.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        self.operations.iter().map(CommitOperation::value_bytes).sum()
    }

    /// Checks the keys and the bounds. A native client must do so before it sends the commit, because
    /// a node closes the link on a frame beyond the bounds.
    ///
    /// # Errors
    /// The failure with which a node refuses the commit.
    pub fn check(&self) -> Result<(), Failure> {
        let names: Vec<&ObjectName> = self.operations.iter().map(|it| &it.name).collect();
        check_names("commit", "operations", &names)?;
        for (index, operation) in self.operations.iter().enumerate() {
            if let Some((reason, mistake)) = operation.mistake() {
                return refuse(reason, format!("operations[{index}]: {mistake}"));
            }
        }
        match self.value_bytes() {
            0..=COMMIT_BYTES_MAX => Ok(()),
            bytes => refuse(
                Invalid::ValueTooLarge,
                format!(
                    "the values of a commit have at most {COMMIT_BYTES_MAX} bytes together, not \
                     {bytes}; store large values in another bucket, and commit their keys"
                ),
            ),
        }
    }
}

impl CommitOperation {
    /// An operation without a condition, a context or its own expiry.
    #[must_use]
    pub fn new(name: ObjectName, content: Option<Content>) -> Self {
        Self { name, content, expiry: None, condition: None, contexts: Vec::new() }
    }

    /// The length of a put's value.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match &self.content {
            Some(Content::Value { bytes, .. }) => bytes.len(),
            Some(Content::Tombstone) | None => 0,
        }
    }

    fn mistake(&self) -> Option<(Invalid, String)> {
        let Self { content, expiry, condition, contexts, .. } = self;
        if contexts.len() > CONTEXTS_PER_PUT_MAX
            || contexts.iter().any(|context| context.len() > CONTEXT_TEXT_BYTES_MAX)
        {
            let mistake = format!(
                "an operation has at most {CONTEXTS_PER_PUT_MAX} contexts of \
                 {CONTEXT_TEXT_BYTES_MAX} bytes each"
            );
            return Some((Invalid::Context, mistake));
        }
        let mistake = match content {
            Some(Content::Value { content_type, .. }) => (content_type.len()
                > CONTENT_TYPE_BYTES_MAX)
                .then(|| format!("a content type has at most {CONTENT_TYPE_BYTES_MAX} bytes"))?,
            _ if expiry.is_some() => "an expiry applies only to a put".into(),
            None if condition.is_none() && contexts.is_empty() => {
                "a check needs a condition: a version, `absent`, `present` or a context".into()
            }
            Some(Content::Tombstone) | None => return None,
        };
        Some((Invalid::Option, mistake))
    }
}

impl Committed {
    /// A result with these fields.
    #[must_use]
    pub fn new(versions: Vec<Dot>, receipt: Option<Receipt>) -> Self {
        Self { versions, receipt }
    }
}

impl Snapshot {
    /// A snapshot with the default timeout.
    #[must_use]
    pub fn new(names: Vec<ObjectName>) -> Self {
        Self { names, options: Options::default() }
    }

    /// Checks the keys. A native client must do so before it sends the snapshot, because a node closes
    /// the link on a frame beyond the bounds.
    ///
    /// # Errors
    /// The failure with which a node refuses the snapshot.
    pub fn check(&self) -> Result<(), Failure> {
        check_names("snapshot", "keys", &Vec::from_iter(&self.names))
    }
}

/// Errors refer to a name by its position in `list`, because a key may be long or binary.
fn check_names(request: &str, list: &str, names: &[&ObjectName]) -> Result<(), Failure> {
    let count = names.len();
    let Some(ObjectName { bucket, key }) = names.first().filter(|_| count <= TRANSACTION_KEYS_MAX)
    else {
        let detail = format!("a {request} has 1 to {TRANSACTION_KEYS_MAX} {list}, not {count}");
        return refuse(Invalid::Option, detail);
    };
    if bucket.kind() != BucketKind::Linearizable || !bucket.is_grouped() {
        let detail = format!(
            "a {request} needs a linearizable grouped bucket, whose name begins with `:+`, not {bucket}"
        );
        return refuse(Invalid::Option, detail);
    }
    for (index, name) in names.iter().enumerate() {
        let mistake = if name.bucket != *bucket {
            format!("is in another bucket than {list}[0]; a {request} uses one bucket")
        } else if name.key.group() != key.group() {
            format!(
                "is in another group than {list}[0]; all keys of a {request} must be equal up to \
                 their first `/`"
            )
        } else if let Some(first) = names[..index].iter().position(|other| other == name) {
            format!("repeats the key of {list}[{first}]; send each key once")
        } else {
            continue;
        };
        return refuse(Invalid::Option, format!("{list}[{index}] {mistake}"));
    }
    Ok(())
}

fn refuse(reason: Invalid, detail: String) -> Result<(), Failure> {
    Err(Failure::Invalid { reason, detail })
}
