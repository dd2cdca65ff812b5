//! The common commands for typed values, each with a result of its own type.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use bytes::Bytes;
use dynamo_datatypes::{Command, Contents, Kind, Outcome, Range, Score, Snapshot};
use dynamo_messages::Updated;
use dynamo_types::{Expiry, ObjectName};

use super::update::{Reader, Update};
use crate::client::Client;
use crate::error::UpdateError;

/// A key in a typed bucket, whose name begins with `@`. It holds a string, a counter, a set, a hash
/// or a sorted set. The cluster merges concurrent changes, so there are no siblings and no contexts.
///
/// An absent key counts as an empty value of any kind. Each method prepares one command, and
/// [`run`](Self::run) any list of them.
///
/// ```no_run
/// # use dynamo_client::{Bucket, Client, Key};
/// # async fn shop(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let cart = client.typed(&Bucket::plain_or_typed("@carts")?, &Key::new("alice")?);
/// cart.add_members(["milk", "bread"]).await?;
/// assert_eq!(cart.members().await?, ["bread", "milk"]);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TypedKey {
    client: Client,
    name: ObjectName,
}

/// A [`Reader`] of the first outcome.
macro_rules! first {
    ($outcome:pat => $result:expr) => {
        |updated: Updated| match updated.outcomes.into_iter().next() {
            Some($outcome) => Ok($result),
            _ => Err(UpdateError::ResultLost),
        }
    };
}

/// Changes return nothing that a retry could lose, such as the number of new members.
const NOTHING: Reader<()> = |_| Ok(());

impl TypedKey {
    pub(crate) fn new(client: &Client, name: ObjectName) -> Self {
        Self { client: client.clone(), name }
    }

    /// Runs up to 256 commands as one update, and returns an outcome for each.
    pub fn run(&self, commands: impl IntoIterator<Item = Command>) -> Update<Updated> {
        Update::new(&self.client, self.name.clone(), commands.into_iter().collect(), Ok)
    }

    /// Reads the whole value and its deadline, whatever its kind.
    pub fn read(&self) -> Update<Option<Snapshot>> {
        self.one(Command::Read, first!(Outcome::Snapshot(snapshot) => snapshot))
    }

    /// Deletes what the key holds, and writes these contents.
    pub fn replace(&self, contents: Contents, expiry: Expiry) -> Update<()> {
        self.one(Command::Replace { contents, expiry, only_if: None }, NOTHING)
    }

    /// Deletes the key. Concurrent additions survive.
    pub fn delete(&self) -> Update<()> {
        self.one(Command::Delete, NOTHING)
    }

    /// Sets when the key expires. Returns whether it exists.
    pub fn expire(&self, expiry: Expiry) -> Update<bool> {
        self.one(Command::expire(expiry), first!(Outcome::Flag(exists) => exists))
    }

    /// Reads a string.
    pub fn get(&self) -> Update<Option<Bytes>> {
        self.one(Command::Get, first!(Outcome::Value(value) => value))
    }

    /// Replaces a value of any kind, and its deadline, with a string. Of two concurrent strings, the
    /// later wins.
    pub fn set(&self, value: impl Into<Bytes>) -> Update<()> {
        self.one(Command::set(value), NOTHING)
    }

    /// Adds to a counter, and returns its new value. Concurrent increments all count.
    pub fn increment(&self, by: i64) -> Update<i64> {
        self.one(Command::Increment { by }, first!(Outcome::Integer(count) => count))
    }

    /// Reads a set, in the order of the members' bytes.
    pub fn members(&self) -> Update<Vec<Bytes>> {
        self.one(Command::Members { kind: Kind::Set }, first!(Outcome::Members(all) => all))
    }

    /// Returns whether a set has this member.
    pub fn has_member(&self, member: impl Into<Bytes>) -> Update<bool> {
        let command = Command::Contains { kind: Kind::Set, members: vec![member.into()] };
        self.one(command, first!(Outcome::Flags(flags) => flags == [true]))
    }

    /// Adds members to a set. An addition beats a concurrent removal.
    pub fn add_members(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Update<()> {
        self.one(Command::AddMembers { members: list(members) }, NOTHING)
    }

    /// Removes members from a set.
    pub fn remove_members(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Update<()> {
        self.one(Command::Remove { kind: Kind::Set, members: list(members) }, NOTHING)
    }

    /// Reads a hash.
    pub fn fields(&self) -> Update<BTreeMap<Bytes, Bytes>> {
        self.one(Command::Fields, first!(Outcome::Fields(all) => all.into_iter().collect()))
    }

    /// Reads one field of a hash.
    pub fn get_field(&self, field: impl Into<Bytes>) -> Update<Option<Bytes>> {
        let command = Command::GetFields { fields: vec![field.into()] };
        self.one(command, first!(Outcome::Values(mut values) => values.pop().flatten()))
    }

    /// Sets fields of a hash. Of two concurrent values of one field, the later wins.
    pub fn set_fields<F: Into<Bytes>, V: Into<Bytes>>(
        &self,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Update<()> {
        let fields = fields.into_iter().map(|(field, value)| (field.into(), value.into()));
        self.one(Command::SetFields { fields: fields.collect(), only_if: None }, NOTHING)
    }

    /// Removes fields from a hash.
    pub fn remove_fields(&self, fields: impl IntoIterator<Item: Into<Bytes>>) -> Update<()> {
        self.one(Command::Remove { kind: Kind::Hash, members: list(fields) }, NOTHING)
    }

    /// Adds to the counter in a field, and returns its new value. Concurrent increments all count.
    pub fn increment_field(&self, field: impl Into<Bytes>, by: i64) -> Update<i64> {
        let command = Command::IncrementField { field: field.into(), by };
        self.one(command, first!(Outcome::Integer(count) => count))
    }

    /// Reads the members of a sorted set whose scores lie in a range, the lowest first.
    pub fn range(&self, scores: impl RangeBounds<Score>) -> Update<Vec<(Bytes, Score)>> {
        let (min, max) = (scores.start_bound().cloned(), scores.end_bound().cloned());
        let range = Range::Scores { min, max };
        let command = Command::Range { range, reverse: false, offset: 0, limit: None };
        self.one(command, first!(Outcome::Scored(members) => members))
    }

    /// Reads this many members of a sorted set, the highest score first.
    pub fn highest(&self, count: u64) -> Update<Vec<(Bytes, Score)>> {
        let range = Range::Ranks { start: 0, stop: -1 };
        let command = Command::Range { range, reverse: true, offset: 0, limit: Some(count) };
        self.one(command, first!(Outcome::Scored(members) => members))
    }

    /// Adds members to a sorted set, or changes their scores. Of two concurrent scores of one
    /// member, the later wins.
    pub fn set_scores<M: Into<Bytes>, S: Into<Score>>(
        &self,
        members: impl IntoIterator<Item = (M, S)>,
    ) -> Update<()> {
        let members = members.into_iter().map(|(member, score)| (member.into(), score.into()));
        let (members, only_if, comparison) = (members.collect(), None, None);
        self.one(
            Command::SetScores { members, only_if, comparison, counts_changed: false },
            NOTHING,
        )
    }

    /// Removes members from a sorted set.
    pub fn remove_scores(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Update<()> {
        self.one(Command::Remove { kind: Kind::SortedSet, members: list(members) }, NOTHING)
    }

    fn one<T>(&self, command: Command, result: Reader<T>) -> Update<T> {
        Update::new(&self.client, self.name.clone(), vec![command], result)
    }
}

fn list(items: impl IntoIterator<Item: Into<Bytes>>) -> Vec<Bytes> {
    items.into_iter().map(Into::into).collect()
}
