//! Snapshots, commits and transactions, which use several keys of one group atomically.

use bytes::Bytes;
use dynamo_types::{Bucket, Key};

use super::{Client, name};
use crate::operation::{Commit, CommitEntry, GetSnapshot, Transact};

impl Client {
    /// Reads up to 32 different keys of one [group](Key::group) at one instant, in a bucket whose name
    /// begins with `:+`. The values may have 4 MiB together.
    pub fn snapshot(&self, bucket: &Bucket, keys: impl IntoIterator<Item = Key>) -> GetSnapshot {
        GetSnapshot::new(self, keys.into_iter().map(|key| name(bucket, &key)).collect())
    }

    /// Applies all puts and deletes if the conditions of all entries hold, and otherwise none. A commit has
    /// up to 32 entries for different keys of one [group](Key::group), in a bucket whose name begins with
    /// `:+`. Its values may have 1 MiB together.
    ///
    /// After an attempt whose outcome is unknown, the client resends the commit only if a put or delete has a
    /// [version](crate::Condition::Version) as its condition. Any other commit could take effect twice.
    ///
    /// ```no_run
    /// # use dynamo_client::{Bucket, Client, CommitEntry, Condition, Key};
    /// # async fn open(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let entries = [
    ///     CommitEntry::put(Key::new("acme/ada")?, "100").only_if(Condition::Absent),
    ///     CommitEntry::delete(Key::new("acme/invitations/ada")?).only_if(Condition::Present),
    ///     CommitEntry::check(Key::new("acme/frozen")?).only_if(Condition::Absent),
    /// ];
    /// client.commit(&Bucket::parse(":+bank")?, entries).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn commit(
        &self,
        bucket: &Bucket,
        entries: impl IntoIterator<Item = CommitEntry>,
    ) -> Commit {
        Commit::new(self, bucket, entries.into_iter().collect())
    }

    /// Takes a [snapshot](Self::snapshot) of the keys, calls `change` with their values in the same order,
    /// and [commits](Self::commit) the entries that it returns if none of the keys has changed. Otherwise it
    /// begins again after a short pause. If `change` returns no entries, nothing is sent.
    ///
    /// - An entry for one of the keys must not have a condition of its own. As in [`modify`](Self::modify),
    ///   a put keeps the content type and the expiry of the value that was read, unless it sets them.
    /// - An entry may have another key of the group, for example to append to a history. Only its own
    ///   condition protects that key. If no other condition fails, the call ends with
    ///   [`ConditionFailed`](crate::CommitError::ConditionFailed). The limit of 32 keys includes such entries.
    /// - `change` is never called again after a commit whose outcome is unknown. The client resends that
    ///   commit if it replaces or deletes a value that was read, but not if it only creates keys.
    ///
    /// ```no_run
    /// # use dynamo_client::{Bucket, Bytes, Client, CommitEntry, Key};
    /// # async fn hand_over(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let (ada, bob) = (Key::new("concert/tickets/ada")?, Key::new("concert/tickets/bob")?);
    /// let keys = [ada.clone(), bob.clone()];
    /// let hand_over = move |values: &[Option<Bytes>]| match values {
    ///     [Some(ticket), None] => {
    ///         vec![CommitEntry::delete(ada.clone()), CommitEntry::put(bob.clone(), ticket.clone())]
    ///     }
    ///     _ => Vec::new(),
    /// };
    /// let done = client.transact(&Bucket::parse(":+events")?, keys, hand_over).await?;
    /// println!("handed over: {}", done.is_written);
    /// # Ok(())
    /// # }
    /// ```
    pub fn transact<F>(
        &self,
        bucket: &Bucket,
        keys: impl IntoIterator<Item = Key>,
        change: F,
    ) -> Transact<F>
    where
        F: FnMut(&[Option<Bytes>]) -> Vec<CommitEntry>,
    {
        Transact::new(self, bucket.clone(), keys.into_iter().collect(), change)
    }
}
