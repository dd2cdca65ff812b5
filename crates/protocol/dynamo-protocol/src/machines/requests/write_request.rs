//! A write until its coordinator is chosen, and its form on the wire.
//!
//! Only this file knows that a renewal travels as a delete with an expiry, which no client may send.

use bytes::Bytes;
use dynamo_messages::{Mutation, OperationId, Options, PeerMessage, RequestExtras, Update};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Expiry, ObjectName, QuorumScope, RequestId};
use dynamo_versioning::{BodyDigest, Content, DotSet};

/// A write as its client has asked for it.
#[derive(Debug, Clone)]
pub(crate) enum WriteRequest {
    /// A put or a delete. Only a put has an expiry.
    Mutation {
        mutation: Mutation,
        expiry: Option<Expiry>,
    },
    Renewal(Renewal),
    /// `is_in_doubt` says that another coordinator may have run the commands, or may yet run them.
    Update {
        update: Update,
        is_in_doubt: bool,
    },
}

/// Asks to let a key's only value live longer.
#[derive(Debug, Clone)]
pub(crate) struct Renewal {
    pub(super) name: ObjectName,
    pub(super) expiry: Expiry,
    pub(super) request: RequestId,
    pub(super) retry: bool,
    pub(super) options: Options,
}

impl Renewal {
    /// The digest of the delete as which the renewal travels.
    pub(super) fn digest(&self) -> BodyDigest {
        BodyDigest::of_put(&Content::Tombstone, Some(self.expiry), &DotSet::new())
    }
}

impl WriteRequest {
    /// The write that another node has forwarded as a mutation: the reverse of
    /// [`into_message`](Self::into_message).
    pub(crate) fn of_forwarded(mutation: Mutation, mut expiry: Option<Expiry>) -> Self {
        if planted(PlantedBug::ForwardDropsExpiry) {
            expiry = None;
        }
        match (mutation, expiry) {
            (
                Mutation { content: Content::Tombstone, name, request, retry, options, .. },
                Some(expiry),
            ) => Self::Renewal(Renewal { name, expiry, request, retry, options }),
            (mutation, expiry) => Self::Mutation { mutation, expiry },
        }
    }

    pub(super) fn name(&self) -> &ObjectName {
        match self {
            Self::Mutation { mutation, .. } => &mutation.name,
            Self::Renewal(renewal) => &renewal.name,
            Self::Update { update, .. } => &update.name,
        }
    }

    pub(super) fn options(&self) -> &Options {
        match self {
            Self::Mutation { mutation, .. } => &mutation.options,
            Self::Renewal(renewal) => &renewal.options,
            Self::Update { update, .. } => &update.options,
        }
    }

    /// Whether any node may have got an earlier attempt.
    pub(super) fn is_retry(&self) -> bool {
        match self {
            Self::Mutation { mutation, .. } => mutation.retry,
            Self::Renewal(renewal) => renewal.retry,
            Self::Update { update, .. } => update.retry,
        }
    }

    /// The length of a put's value. The size of an update's result is not known here.
    pub(super) fn value_bytes(&self) -> usize {
        match self {
            Self::Mutation { mutation, .. } => match &mutation.content {
                Content::Value { bytes, .. } => bytes.len(),
                Content::Tombstone => 0,
            },
            Self::Renewal(_) | Self::Update { .. } => 0,
        }
    }

    /// The next attempt. Its coordinator learns whether an earlier one is `in_doubt`.
    pub(super) fn attempt(&self, retry: bool, in_doubt: bool) -> Self {
        let mut attempt = self.clone();
        match &mut attempt {
            Self::Mutation { mutation, .. } => mutation.retry = retry,
            Self::Renewal(renewal) => renewal.retry = retry,
            Self::Update { update, is_in_doubt } => {
                (update.retry, *is_in_doubt) = (retry, in_doubt)
            }
        }
        attempt
    }

    /// The message that forwards the write: the oldest one that can carry it, so that the nodes of
    /// older releases understand it.
    pub(super) fn into_message(
        self,
        operation: OperationId,
        remaining_ms: u32,
        scope: Option<QuorumScope>,
        settings: Option<Bytes>,
    ) -> PeerMessage {
        let mut extras = RequestExtras::default();
        extras.quorum = scope;
        let mutation = match self {
            Self::Mutation { mutation, expiry } => {
                extras.expiry = expiry;
                mutation
            }
            Self::Renewal(Renewal { name, expiry, request, retry, options }) => {
                extras.expiry = Some(expiry);
                Mutation { retry, options, ..Mutation::new(name, Content::Tombstone, request) }
            }
            Self::Update { update, is_in_doubt } => {
                return match settings {
                    None => PeerMessage::ForwardUpdate {
                        operation,
                        remaining_ms,
                        update,
                        extras,
                        is_in_doubt,
                    },
                    Some(settings) => PeerMessage::ForwardUpdateWithSettings {
                        operation,
                        remaining_ms,
                        update,
                        extras,
                        is_in_doubt,
                        settings,
                    },
                };
            }
        };
        match settings {
            None if extras == RequestExtras::default() => {
                PeerMessage::Forward { operation, remaining_ms, mutation }
            }
            None => PeerMessage::ForwardExtended { operation, remaining_ms, mutation, extras },
            Some(settings) => PeerMessage::ForwardWithSettings {
                operation,
                remaining_ms,
                mutation,
                extras,
                settings,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use dynamo_types::{Bucket, Key};

    use super::*;

    fn name() -> ObjectName {
        ObjectName { bucket: Bucket::new("sessions").unwrap(), key: Key::new(&b"a"[..]).unwrap() }
    }

    fn forwarded(request: WriteRequest) -> WriteRequest {
        match request.into_message(OperationId(1), 100, None, None) {
            PeerMessage::Forward { mutation, .. } => WriteRequest::of_forwarded(mutation, None),
            PeerMessage::ForwardExtended { mutation, extras, .. } => {
                WriteRequest::of_forwarded(mutation, extras.expiry)
            }
            other => panic!("no forwarded mutation: {other:?}"),
        }
    }

    #[test]
    fn a_forwarded_renewal_arrives_as_a_renewal_and_a_delete_as_a_delete() {
        let (expiry, request) = (Expiry::After(Duration::from_secs(9)), RequestId(7));
        let options = Options { w: Some(3), ..Options::default() };
        let sent = Renewal { name: name(), expiry, request, retry: true, options };
        let WriteRequest::Renewal(got) = forwarded(WriteRequest::Renewal(sent)) else {
            panic!("the renewal has become another write");
        };
        assert_eq!((got.expiry, got.request, got.retry), (expiry, request, true));
        assert_eq!((got.name, got.options), (name(), options));

        let delete = Mutation::new(name(), Content::Tombstone, request);
        let got = forwarded(WriteRequest::Mutation { mutation: delete.clone(), expiry: None });
        assert!(
            matches!(got, WriteRequest::Mutation { mutation, expiry: None } if mutation == delete)
        );
    }
}
