//! A large set whose oldest member gives way to a new one at each step.

use std::net::SocketAddr;
use std::ops::Range;

use anyhow::{Result, ensure};
use dynamo_types::ObjectName;
use serde_json::json;

use crate::calls::object;
use crate::http::HttpClient;

/// Enough for a value of about 26 kB, which the nodes change by patches.
const MEMBERS: u64 = 500;

/// A set of constant size on the nodes, and the members that it must contain.
#[derive(Debug)]
pub struct RollingSet {
    name: ObjectName,
    oldest: u64,
}

impl RollingSet {
    /// Stores a full set under this key of the bucket `@rolling`.
    pub async fn create(http: &HttpClient, node: SocketAddr, key: &str) -> Result<Self> {
        let name = object("@rolling", key);
        let add = json!([{ "op": "add-members", "members": members(0..MEMBERS) }]);
        http.update(node, &name, add).await?;
        Ok(Self { name, oldest: 0 })
    }

    /// Replaces the oldest members, and checks the results.
    pub async fn step(&mut self, http: &HttpClient, node: SocketAddr, count: u64) -> Result<()> {
        let (old, new) = (self.oldest, self.oldest + MEMBERS);
        let commands = json!([
            { "op": "remove-members", "members": members(old..old + count) },
            { "op": "add-members", "members": members(new..new + count) },
            { "op": "length", "type": "set" },
        ]);
        let results = http.update(node, &self.name, commands).await?;
        ensure!(results == [count, count, MEMBERS], "{node} answers {results:?} for {}", self.name);
        self.oldest += count;
        Ok(())
    }

    /// Checks that a node returns exactly the present members.
    pub async fn verify(&self, http: &HttpClient, node: SocketAddr) -> Result<()> {
        let results = http.update(node, &self.name, json!([{ "op": "read" }])).await?;
        let expected = json!(members(self.oldest..self.oldest + MEMBERS));
        let is_equal = results.first().is_some_and(|set| set["value"] == expected);
        ensure!(is_equal, "{node} returns other members of {}", self.name);
        Ok(())
    }
}

/// Members as long as a UUID, in the order of their numbers.
fn members(numbers: Range<u64>) -> Vec<String> {
    numbers.map(|number| format!("{number:036}")).collect()
}
