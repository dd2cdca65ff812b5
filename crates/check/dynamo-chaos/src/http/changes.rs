//! Changes of the members, as an operator makes and watches them.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::HttpClient;

/// How long an operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// What `/v1/transfers` reports.
#[derive(Debug, Deserialize)]
pub(crate) struct Transfers {
    pub(crate) transfers: Vec<Transfer>,
    settled: u32,
    partitions: u32,
    leaving: Vec<String>,
}

/// One partition on its way, with the ids of both replica sets.
#[derive(Debug, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) stage: String,
    pub(crate) current: Vec<String>,
    pub(crate) next: Vec<String>,
}

impl Transfers {
    pub(crate) fn are_done(&self) -> bool {
        self.settled == self.partitions && self.leaving.is_empty()
    }
}

impl HttpClient {
    /// Plans one change of the members and commits it.
    pub(crate) async fn commit(&self, address: SocketAddr, change: &Value) -> Result<()> {
        let plan = self.post(address, "plan", &json!({ "changes": [change] })).await?;
        self.post(address, "commit", &json!({ "changes": [change], "plan": plan["plan"] })).await?;
        Ok(())
    }

    /// The transfers that a node knows of.
    pub(crate) async fn transfers(&self, address: SocketAddr) -> Result<Transfers> {
        let answer = self.get_path(address, "/v1/transfers", PATIENCE).await;
        let answer = answer.map_err(|error| anyhow!("transfers: {error:?}"))?;
        Ok(serde_json::from_slice(&answer.body)?)
    }

    async fn post(&self, address: SocketAddr, step: &str, body: &Value) -> Result<Value> {
        let request = Request::post(format!("http://{address}/v1/cluster/{step}"))
            .body(Full::new(Bytes::from(body.to_string())))?;
        let answer = self.ask(request, PATIENCE).await;
        let answer = answer.map_err(|error| anyhow!("{step}: {error:?}"))?;
        ensure!(answer.status == StatusCode::OK, "{step}: {:?}", answer.body);
        Ok(serde_json::from_slice(&answer.body)?)
    }
}
