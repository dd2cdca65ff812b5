//! Checks a commit or a snapshot, and makes a [`Transaction`] of it.

use alloc::format;

use dynamo_coordination::key_request::{Action, KeyRequest, Transaction};
use dynamo_messages::{Commit, CommitOperation, Failure, Options, Snapshot};
use dynamo_versioning::Content;

use super::Checks;
use crate::machines::base::invalid;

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
        let first = routed(Transaction { operations, is_snapshot: false }, commit.options);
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
    Ok(routed(Transaction { operations, is_snapshot: true }, snapshot.options))
}

/// The transaction as a request for its first key, which lies in the same partition as the others.
fn routed(transaction: Transaction, options: Options) -> KeyRequest {
    KeyRequest::new(
        transaction.operations[0].name.clone(),
        Action::Transaction(transaction),
        options,
    )
}
