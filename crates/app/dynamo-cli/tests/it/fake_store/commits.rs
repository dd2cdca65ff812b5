//! Commits in the fake store. It checks their conditions, and ignores their contexts.

use dynamo_messages::{Commit, Committed, Failure, Receipt, Reply};
use dynamo_versioning::Content;

use super::Store;

impl Store {
    pub(super) fn commit(&mut self, commit: &Commit) -> Reply {
        let failed = (0..).zip(&commit.operations).filter(|(_, operation)| {
            let current = self.objects.get(&operation.name).and_then(|it| Some(it.first()?.dot));
            operation.condition.is_some_and(|condition| !condition.holds(current))
        });
        let failed: Vec<u32> = failed.map(|(position, _)| position).collect();
        if !failed.is_empty() {
            return Reply::CommitRejected { failed };
        }
        let mut versions = Vec::new();
        for operation in &commit.operations {
            match operation.content.clone() {
                Some(Content::Value { bytes, content_type }) => {
                    let sibling = self.sibling(bytes, content_type);
                    self.puts += 1;
                    versions.push(sibling.dot);
                    self.objects.insert(operation.name.clone(), vec![sibling]);
                }
                Some(Content::Tombstone) => drop(self.objects.remove(&operation.name)),
                None => {}
            }
        }
        if self.forgetful {
            return Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 });
        }
        Reply::Committed(Committed::new(versions, Some(Receipt::default())))
    }
}
