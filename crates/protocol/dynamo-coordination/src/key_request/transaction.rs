//! A checked commit or snapshot, and its form on the wire.

use alloc::vec::Vec;

use dynamo_messages::{Commit, CommitOperation, Options, Request, Snapshot};
use dynamo_types::RequestId;
use dynamo_versioning::Content;

use super::{Action, KeyRequest};

/// A checked commit or snapshot, which holds one [`KeyRequest`] for each of its keys.
#[derive(Debug, Clone)]
pub struct Transaction {
    /// Puts, deletes and gets of different keys in one group. In a commit, a get stands for a check.
    pub operations: Vec<KeyRequest>,
    /// A snapshot has only gets, and no id.
    pub is_snapshot: bool,
}

impl Transaction {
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
