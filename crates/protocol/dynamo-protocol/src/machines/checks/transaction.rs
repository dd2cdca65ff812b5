//! A checked commit or snapshot, which holds one [`KeyRequest`] for each of its keys.

use alloc::format;
use alloc::vec::Vec;

use dynamo_messages::{Commit, CommitOperation, Failure, Options, Request, Snapshot};
use dynamo_types::RequestId;
use dynamo_versioning::{BodyDigest, Content, DotSet};

use super::{Action, Checks, KeyRequest};
use crate::machines::base::invalid;

#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    /// Puts, deletes and gets of different keys in one group. In a commit, a get stands for a check.
    pub(crate) operations: Vec<KeyRequest>,
    pub(crate) is_snapshot: bool,
}

impl Checks<'_> {
    pub(super) fn check_commit(&self, commit: Commit) -> Result<KeyRequest, Failure> {
        commit.check()?;
        let check = |(index, operation)| {
            self.check_operation(operation).map_err(|failure| match failure {
                Failure::Invalid { reason, detail } => {
                    invalid(reason, format!("operations[{index}]: {detail}"))
                }
                other => other,
            })
        };
        let operations = commit.operations.into_iter().enumerate().map(check);
        let operations = operations.collect::<Result<_, _>>()?;
        let first = Transaction { operations, is_snapshot: false }.routed(commit.options);
        Ok(KeyRequest { id: Some(commit.request), is_retry: commit.retry, ..first })
    }

    fn check_operation(&self, operation: CommitOperation) -> Result<KeyRequest, Failure> {
        let CommitOperation { name, content, expiry, condition, contexts, .. } = operation;
        let action = match content {
            None => Action::Get,
            Some(Content::Tombstone) => Action::Delete,
            Some(content) => Action::Put { content, expiry },
        };
        self.check_action(&name.bucket, &action)?;
        let seen = self.open_contexts(&name, &contexts)?;
        Ok(KeyRequest {
            condition,
            contexts,
            seen,
            ..KeyRequest::new(name, action, <_>::default())
        })
    }
}

pub(super) fn check_snapshot(snapshot: Snapshot) -> Result<KeyRequest, Failure> {
    snapshot.check()?;
    let get = |name| KeyRequest::new(name, Action::Get, Options::default());
    let operations = snapshot.names.into_iter().map(get).collect();
    Ok(Transaction { operations, is_snapshot: true }.routed(snapshot.options))
}

impl Transaction {
    /// The transaction as a request for its first key, which lies in the same partition as the others.
    fn routed(self, options: Options) -> KeyRequest {
        KeyRequest::new(self.operations[0].name.clone(), Action::Transaction(self), options)
    }

    /// Covers each operation with its key and its position, which decides its version number.
    pub(super) fn digest(&self) -> BodyDigest {
        let mut bytes = Vec::new();
        for operation in &self.operations {
            bytes.extend(operation.position.0.to_be_bytes());
            bytes.extend(operation.digest().0.to_be_bytes());
            bytes.push(operation.is_write().into());
        }
        let body = Content::Value { bytes: bytes.into(), content_type: "commit".into() };
        BodyDigest::of(&body, None, &DotSet::new())
    }

    /// The request as its client has sent it. `id` is called only for a commit.
    pub(super) fn to_request(
        &self,
        id: impl FnOnce() -> RequestId,
        retry: bool,
        options: Options,
    ) -> Request {
        if self.is_snapshot {
            let mut snapshot =
                Snapshot::new(self.operations.iter().map(|it| it.name.clone()).collect());
            snapshot.options = options;
            return Request::Snapshot(snapshot);
        }
        let mut commit = Commit::new(self.operations.iter().map(to_operation).collect(), id());
        (commit.retry, commit.options) = (retry, options);
        Request::Commit(commit)
    }
}

fn to_operation(request: &KeyRequest) -> CommitOperation {
    let (content, expiry) = match &request.action {
        Action::Get => (None, None),
        Action::Delete => (Some(Content::Tombstone), None),
        Action::Put { content, expiry } => (Some(content.clone()), *expiry),
        Action::Renew(_) | Action::Update { .. } | Action::Transaction(_) => {
            unreachable!("a commit has only puts, deletes and checks")
        }
    };
    let mut operation = CommitOperation::new(request.name.clone(), content);
    (operation.expiry, operation.condition) = (expiry, request.condition);
    operation.contexts.clone_from(&request.contexts);
    operation
}
