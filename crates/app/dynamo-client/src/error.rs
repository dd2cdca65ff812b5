//! One enumeration of errors for each operation. Each variant says what the caller can do.

use std::time::Duration;

use dynamo_datatypes::CommandError;
use dynamo_messages::{Failure, Invalid};
use dynamo_transport::{BindError, DialError};
use dynamo_types::{Bucket, Key, RequestId};
use dynamo_versioning::Dot;
use thiserror::Error;

use crate::outcome::{AttemptError, Failed};
use crate::version::Version;

/// Why a client could not connect.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The identity or the trust is unusable, or no port is free.
    #[error("cannot open an endpoint")]
    Endpoint(#[from] BindError),
    /// The configuration names no seed.
    #[error("no seed is configured")]
    NoSeed,
    /// No seed accepted a connection in time. If `last` is a [refusal](DialError::is_refusal), for example
    /// because of a wrong CA, trying again does not help.
    #[error("{}", why_unreachable(*.tried, .last.as_ref()))]
    Unreachable {
        /// How many addresses were tried.
        tried: usize,
        /// The error of the last address that failed, if any did so in time.
        #[source]
        last: Option<SeedError>,
    },
    /// A node answered, but did not send its members and partition table.
    #[error("connected, but no node sent its members and partition table")]
    NoTable,
}

fn why_unreachable(tried: usize, last: Option<&SeedError>) -> String {
    match last {
        Some(SeedError::Dial { source, .. }) if source.is_refusal() => {
            "the connection was refused; check that this client's certificate and CA belong to the \
             cluster"
                .to_owned()
        }
        Some(SeedError::Resolve { .. }) if tried == 0 => {
            "no seed can be resolved; check that each is HOST:PORT".to_owned()
        }
        _ => format!("none of {tried} seed addresses answered in time"),
    }
}

/// Why the client could not reach a seed.
#[derive(Debug, Error)]
pub enum SeedError {
    /// The host name cannot be resolved.
    #[error("cannot find the address of {seed}")]
    Resolve {
        /// The seed's address, as configured.
        seed: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The node did not accept a connection.
    #[error("cannot reach {seed}")]
    Dial {
        /// The seed's address, as configured.
        seed: String,
        /// The underlying error.
        #[source]
        source: DialError,
    },
}

/// The errors of an operation that changes nothing. The caller may always repeat it.
macro_rules! reading_error {
    ($(#[$doc:meta])* $name:ident $(, and $($variants:tt)+)?) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Error)]
        #[non_exhaustive]
        pub enum $name {
            /// The request breaks a rule. Change it.
            #[error("refused: {detail}")]
            Invalid {
                /// The rule that the request breaks.
                reason: Invalid,
                /// An explanation for people.
                detail: String,
            },
            /// Too few replicas answered. Try again later, or with a smaller r. A linearizable bucket
            /// always needs a majority.
            #[error("{reached} of {needed} replicas answered")]
            NotEnoughReplicas {
                /// How many replicas answered.
                reached: u8,
                /// How many the quorum needs.
                needed: u8,
            },
            /// A node or this client has too many requests. Try again after the given time.
            #[error("overloaded")]
            Overloaded {
                /// How long to wait before the next attempt.
                retry_after: Duration,
            },
            /// The nodes that were asked cannot use their disks. Try again later.
            #[error("storage failed")]
            StorageFailed,
            /// The request never left the client: no node is connected. Try again later.
            #[error("no node is connected")]
            Unreachable,
            /// No reply arrived: it took too long, or the connection broke. Try again, or with a
            /// longer timeout.
            #[error("no answer in time")]
            TimedOut,
            /// A node's reply did not fit the request, because client and node have different
            /// releases. Update one of them.
            #[error("unexpected answer")]
            Unexpected,
            $($($variants)+)?
        }

        impl From<Failed> for $name {
            fn from(failed: Failed) -> Self {
                match failed.last {
                    AttemptError::Unreachable | AttemptError::NotSent => Self::Unreachable,
                    AttemptError::Lost | AttemptError::TimedOut => Self::TimedOut,
                    AttemptError::Unexpected => Self::Unexpected,
                    AttemptError::Refused(failure) => match failure {
                        Failure::Invalid { reason, detail } => Self::Invalid { reason, detail },
                        // A read has no effect, so its outcome cannot be unknown.
                        Failure::NotEnoughReplicas { reached, needed }
                        | Failure::OutcomeUnknown { reached, needed } => {
                            Self::NotEnoughReplicas { reached, needed }
                        }
                        Failure::Overloaded { retry_after_ms } => Self::Overloaded {
                            retry_after: Duration::from_millis(retry_after_ms.into()),
                        },
                        Failure::StorageFull | Failure::StorageFailed => Self::StorageFailed,
                    },
                }
            }
        }
    };
}

reading_error! {
    /// Why a get failed.
    GetError
}
reading_error! {
    /// Why a page of a listing could not be read.
    ListError, and
    /// Too many replicas are still building the index that sorted listings need. Try again later.
    #[error("{detail}")]
    IndexBuilding {
        /// An explanation for people.
        detail: String,
    },
}
reading_error! {
    /// Why a page of a query could not be read.
    FindError, and
    /// The bucket has no index of this name. [Create](crate::Client::create_index) it first.
    #[error("{detail}")]
    UnknownIndex {
        /// An explanation for people.
        detail: String,
    },
    /// Too many replicas are still building the index. [Wait](crate::Client::wait_for_index) for them.
    #[error("{detail}")]
    IndexBuilding {
        /// An explanation for people.
        detail: String,
    },
}

impl From<GetError> for FindError {
    fn from(error: GetError) -> Self {
        match error {
            GetError::Invalid { reason, detail } => Self::Invalid { reason, detail },
            GetError::NotEnoughReplicas { reached, needed } => {
                Self::NotEnoughReplicas { reached, needed }
            }
            GetError::Overloaded { retry_after } => Self::Overloaded { retry_after },
            GetError::StorageFailed => Self::StorageFailed,
            GetError::Unreachable => Self::Unreachable,
            GetError::TimedOut => Self::TimedOut,
            GetError::Unexpected => Self::Unexpected,
        }
    }
}

reading_error! {
    /// Why a page of a bucket's changed keys could not be read.
    ChangesError, and
    /// The cursor is damaged, or belongs to another bucket or cluster.
    #[error("{detail}")]
    InvalidCursor {
        /// An explanation for people.
        detail: String,
    },
    /// The bucket has no feed. Turn it on with [`Client::keep_changes`](crate::Client::keep_changes).
    #[error("{detail}")]
    Off {
        /// An explanation for people.
        detail: String,
    },
    /// Changes since the cursor may be missing. Take a new cursor, list the bucket, and drop the keys
    /// that the listing lacks.
    #[error("{detail}")]
    Lost {
        /// An explanation for people.
        detail: String,
    },
    /// The cluster does not use format 5 yet. Upgrade all nodes.
    #[error("{detail}")]
    Unsupported {
        /// An explanation for people.
        detail: String,
    },
}
reading_error! {
    /// Why a question about the cluster, a bucket or an object's replicas was not answered.
    DescribeError
}

/// The errors of an operation that changes something.
macro_rules! writing_error {
    ($(#[$doc:meta])* $name:ident $(, and $($variants:tt)+)?) => {
        $(#[$doc])*
        ///
        /// Every variant except [`OutcomeUnknown`](Self::OutcomeUnknown) means that nothing was
        /// applied, and nothing will be.
        #[derive(Debug, Clone, PartialEq, Eq, Error)]
        #[non_exhaustive]
        pub enum $name {
            /// Not applied. The request breaks a rule. Change it.
            #[error("refused: {detail}")]
            Invalid {
                /// The rule that the request breaks.
                reason: Invalid,
                /// An explanation for people.
                detail: String,
            },
            /// Not applied. Too few nodes could be reached, or nodes in too few zones if the nodes
            /// count copies by zone. Try again later, or with a smaller w. A linearizable bucket always
            /// needs a majority.
            #[error("not applied: {reached} of {needed} copies can be stored now")]
            NotEnoughReplicas {
                /// How many copies could be stored.
                reached: u8,
                /// How many the quorum needs.
                needed: u8,
            },
            /// Not applied. A node or this client has too many requests. Try again after the given
            /// time.
            #[error("not applied: overloaded")]
            Overloaded {
                /// How long to wait before the next attempt.
                retry_after: Duration,
            },
            /// Not applied. The nodes that were asked have no space left, on their disks or for
            /// hints.
            #[error("not applied: storage is full")]
            StorageFull,
            /// Not applied. The nodes that were asked cannot use their disks.
            #[error("not applied: storage failed")]
            StorageFailed,
            /// Not applied. The request never left the client: no node is connected. Try again later.
            #[error("not applied: no node is connected")]
            Unreachable,
            /// The change may have been applied, or may still be. Read to find out, or repeat the
            /// call under the same request id.
            #[error("outcome unknown: {}", confirmed(*.reached, *.needed))]
            OutcomeUnknown {
                /// How many copies were confirmed.
                reached: u8,
                /// How many copies were needed; 0 if no node said.
                needed: u8,
                /// The request id of all attempts.
                request: RequestId,
            },
            $($($variants)+)?
        }

        impl $name {
            /// The error for a call under `request` whose attempts all failed.
            pub(crate) fn of(failed: Failed, request: RequestId) -> Self {
                if !failed.certain {
                    let (reached, needed) = failed.reached.unwrap_or_default();
                    return Self::OutcomeUnknown { reached, needed, request };
                }
                match failed.last {
                    AttemptError::Refused(failure) => match failure {
                        Failure::Invalid { reason, detail } => Self::Invalid { reason, detail },
                        Failure::NotEnoughReplicas { reached, needed } => {
                            Self::NotEnoughReplicas { reached, needed }
                        }
                        Failure::OutcomeUnknown { reached, needed } => {
                            Self::OutcomeUnknown { reached, needed, request }
                        }
                        Failure::Overloaded { retry_after_ms } => Self::Overloaded {
                            retry_after: Duration::from_millis(retry_after_ms.into()),
                        },
                        Failure::StorageFull => Self::StorageFull,
                        Failure::StorageFailed => Self::StorageFailed,
                    },
                    AttemptError::Unreachable
                    | AttemptError::NotSent
                    | AttemptError::Lost
                    | AttemptError::TimedOut
                    | AttemptError::Unexpected => Self::Unreachable,
                }
            }

            /// Whether it is certain that nothing was applied.
            #[must_use]
            pub fn is_not_applied(&self) -> bool {
                !matches!(self, Self::OutcomeUnknown { .. })
            }
        }
    };
}

fn confirmed(reached: u8, needed: u8) -> String {
    match needed {
        0 => "no node confirmed the write in time".to_owned(),
        _ => format!("{reached} of {needed} copies were confirmed"),
    }
}

writing_error! {
    /// Why a put failed, or was not confirmed.
    PutError, and
    /// Not applied. The key of a linearizable bucket does not meet the condition, or has changed since
    /// the context was read. Deletes, renewals and updates wrap this error in their variant `Write`.
    #[error("not applied: the condition failed, because {}", holding(*.current))]
    ConditionFailed {
        /// The version of the key's value, as a linearizable read would return it.
        current: Option<Version>,
    },
}

impl PutError {
    /// The error for a failed condition. If the call has `repeated` an earlier one, that one may be
    /// the write that has changed the key.
    pub(crate) fn of_condition(current: Option<Dot>, repeated: Option<RequestId>) -> Self {
        match repeated {
            Some(request) => Self::OutcomeUnknown { reached: 0, needed: 0, request },
            None => Self::ConditionFailed { current: current.map(Version::from) },
        }
    }
}

fn holding(current: Option<Version>) -> String {
    match current {
        Some(version) => format!("the key has the version {version}"),
        None => "the key has no value".to_owned(),
    }
}

writing_error! {
    /// Why a change of a bucket's settings failed, or was not confirmed.
    SettingsError
}

writing_error! {
    /// Why the creation or the drop of an index failed, or was not confirmed.
    IndexError, and
    /// Not applied. The name belongs to an index of other fields. Drop it, or choose another name.
    #[error("refused: {detail}")]
    Exists {
        /// An explanation for people.
        detail: String,
    },
}

writing_error! {
    /// Why a commit failed, or was not confirmed. Even after an unknown outcome, either all of its writes
    /// take effect or none.
    CommitError, and
    /// Not applied. At least one key does not meet its condition.
    #[error("not applied: the conditions of operations{failed:?} do not hold")]
    ConditionFailed {
        /// The positions of these entries, counted from 0, in ascending order.
        failed: Vec<usize>,
    },
}

/// Why [`Client::transact`](crate::Client::transact) failed, or was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactError {
    /// Not applied. Another client changed a key between each snapshot and its commit.
    #[error("not applied: other clients changed the keys during each of {attempts} attempts")]
    Contended {
        /// How often the function was called.
        attempts: u32,
    },
    /// Not applied. A snapshot failed.
    #[error("not applied: cannot read the keys")]
    Read(#[source] GetError),
    /// The commit was not applied, or not confirmed. After an
    /// [unknown outcome](CommitError::OutcomeUnknown), another call may apply the change a second time.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

impl TransactError {
    /// Whether it is certain that nothing was applied.
    #[must_use]
    pub fn is_not_applied(&self) -> bool {
        match self {
            Self::Contended { .. } | Self::Read(_) => true,
            Self::Commit(error) => error.is_not_applied(),
        }
    }
}

/// Why a delete failed, or was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DeleteError {
    /// Not applied. A delete without a context first reads the object, and that read failed.
    #[error("not applied: cannot read what is to be deleted")]
    Read(#[source] GetError),
    /// The tombstone was not written, or not confirmed.
    #[error(transparent)]
    Write(#[from] PutError),
}

/// Two entries of a batch have the same key. Nothing was sent.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("not applied: entries {first} and {second} both have the key `{key}`; send each key once")]
#[non_exhaustive]
pub struct RepeatedKey {
    /// The key.
    pub key: Key,
    /// The index of the first entry with the key, from 0.
    pub first: usize,
    /// The index of the second entry with the key.
    pub second: usize,
}

/// Why a renewal failed, or was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RenewError {
    /// The key was never written, was deleted or has expired.
    #[error("not renewed: the key has no value")]
    NoValue,
    /// The key has this many concurrent values. Get them, and put one with the new expiry.
    #[error("not renewed: the key has {0} values")]
    SeveralValues(u32),
    /// The renewal was not written, or not confirmed. Repeating it does no harm, and needs no
    /// request id.
    #[error(transparent)]
    Write(#[from] PutError),
}

/// Why commands for a typed value failed, or were not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// Not applied. A command does not fit the value, so none of the commands has taken effect.
    #[error("not applied: {error}")]
    Command {
        /// The place of the command in its list, from 0.
        index: usize,
        /// Why it does not fit.
        error: CommandError,
    },
    /// The commands only read, and the read failed.
    #[error(transparent)]
    Read(GetError),
    /// The change was not written, or not confirmed. Repeat an increment with an
    /// [unknown outcome](PutError::OutcomeUnknown) only through [`again_as`](crate::Update::again_as).
    #[error(transparent)]
    Write(#[from] PutError),
    /// Applied, by an earlier attempt. The replicas have not kept its result.
    #[error("applied by an earlier attempt, whose result is lost")]
    ResultLost,
}

impl UpdateError {
    /// Whether it is certain that nothing was applied.
    #[must_use]
    pub fn is_not_applied(&self) -> bool {
        match self {
            Self::Command { .. } | Self::Read(_) => true,
            Self::Write(error) => error.is_not_applied(),
            Self::ResultLost => false,
        }
    }
}

/// Why [`Client::modify`](crate::Client::modify) or [`Client::edit`](crate::Client::edit) failed, or
/// was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ModifyError {
    /// Not applied. Only a linearizable bucket can compare and set.
    #[error("refused: {0} is not linearizable; use a bucket whose name begins with `:`")]
    NotLinearizable(Bucket),
    /// Not applied. Another client changed the key between each read and its write.
    #[error("not applied: other clients changed the key during each of {attempts} attempts")]
    Contended {
        /// How often the key was read and the condition failed.
        attempts: u32,
    },
    /// Not applied. A read failed.
    #[error("not applied: cannot read the key")]
    Read(#[source] GetError),
    /// The new value was not written, or not confirmed. After an
    /// [unknown outcome](PutError::OutcomeUnknown), another call may apply the change a second time.
    #[error(transparent)]
    Write(#[from] PutError),
    /// Not applied. A stored value does not match the application's type.
    #[error("not applied: cannot decode the stored value: {0}")]
    Decode(String),
    /// Not applied. The new value cannot be serialised.
    #[error("not applied: cannot encode the new value: {0}")]
    Encode(String),
}

/// Why the deletion of a bucket stopped. What it has deleted stays deleted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DeleteBucketError {
    /// A page of keys could not be listed or deleted.
    #[error("cannot delete the next keys")]
    Keys(#[source] PutError),
    /// The objects are deleted, but the settings may remain.
    #[error("cannot remove the settings")]
    Settings(#[source] SettingsError),
}

/// Why a change of the members failed, or was not confirmed.
///
/// Every variant except [`OutcomeUnknown`](Self::OutcomeUnknown) means that nothing was done, and
/// nothing will be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// Not done. The change is not possible, or the cluster has changed since the plan was made.
    /// Plan again.
    #[error("refused: {detail}")]
    Invalid {
        /// The rule that the request breaks.
        reason: Invalid,
        /// An explanation for people.
        detail: String,
    },
    /// Not done. Too few members could be reached. Try again later.
    #[error("not done: {reached} of {needed} members could be reached")]
    NotEnoughReplicas {
        /// How many members could be reached.
        reached: u8,
        /// How many are needed.
        needed: u8,
    },
    /// Not done. A node or this client has too many requests. Try again after the given time.
    #[error("not done: overloaded")]
    Overloaded {
        /// How long to wait before the next attempt.
        retry_after: Duration,
    },
    /// Not done. The disks of the nodes that were asked are full.
    #[error("not done: storage is full")]
    StorageFull,
    /// Not done. The nodes that were asked cannot use their disks.
    #[error("not done: storage failed")]
    StorageFailed,
    /// Not done. The request never left the client: no node is connected. Try again later.
    #[error("not done: no node is connected")]
    Unreachable,
    /// The change may have been done, or may still be. The client did not repeat it. Look at the
    /// members and transfers to find out.
    #[error("outcome unknown: it may have been done, or may still be")]
    OutcomeUnknown,
}

impl From<Failed> for ChangeError {
    fn from(failed: Failed) -> Self {
        // A change of the members fails as one of settings does, but counts no copies.
        match SettingsError::of(failed, RequestId(0)) {
            SettingsError::Invalid { reason, detail } => Self::Invalid { reason, detail },
            SettingsError::NotEnoughReplicas { reached, needed } => {
                Self::NotEnoughReplicas { reached, needed }
            }
            SettingsError::Overloaded { retry_after } => Self::Overloaded { retry_after },
            SettingsError::StorageFull => Self::StorageFull,
            SettingsError::StorageFailed => Self::StorageFailed,
            SettingsError::Unreachable => Self::Unreachable,
            SettingsError::OutcomeUnknown { .. } => Self::OutcomeUnknown,
        }
    }
}

/// No member of the cluster is in the zone that was given to
/// [`Client::in_zone`](crate::Client::in_zone).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("no member is in the zone `{zone}`; the cluster's zones are {}", .zones.join(", "))]
#[non_exhaustive]
pub struct UnknownZone {
    /// The zone that was given.
    pub zone: String,
    /// The zones of the members.
    pub zones: Vec<String>,
}
