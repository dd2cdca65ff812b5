//! A native link without the client library, which would retry and choose other nodes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use dynamo_chaos::clock::{now, pass};
use dynamo_messages::encoding::{ClientFrame, decode_client, encode_client};
use dynamo_messages::{Reply, Request};
use dynamo_transport::{DialError, Endpoint, EndpointConfig, Event, Events, Lane, Link};
use tokio::time::timeout;

use super::stage::PATIENCE;

/// A saturated node lets some handshakes of a crowd time out. The client library dials again after the same pause.
const REDIAL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct NativeLink {
    link: Link,
    events: Events,
    _endpoint: Endpoint,
}

impl NativeLink {
    pub(super) async fn open(config: EndpointConfig, address: SocketAddr) -> Result<Self> {
        let (endpoint, mut events) = Endpoint::bind(config)?;
        let until = now() + PATIENCE;
        let link = loop {
            match endpoint.dial(address, None).await {
                Err(DialError::Handshake { .. }) if now() < until => pass(REDIAL_PAUSE).await,
                dialled => break dialled?,
            }
        };
        // A link that ends before its first event has no last one either, and `receive` would wait for ever.
        timeout(PATIENCE, events.next()).await.context("the link has ended at once")?;
        Ok(Self { link, events, _endpoint: endpoint })
    }

    /// Returns false if the link's queue is full.
    pub(super) fn send(&self, frame: Bytes) -> bool {
        self.link.sender.send(Lane::Foreground(0), frame).is_ok()
    }

    /// The next replies, still encoded.
    pub(super) async fn receive(&mut self) -> Result<Vec<Bytes>> {
        loop {
            match self.events.next().await.context("the endpoint has ended")? {
                Event::Frames { frames, .. } => return Ok(frames.into_iter().collect()),
                Event::Disconnected { reason, .. } => {
                    bail!("the node has closed the link: {reason}")
                }
                Event::Connected(_) | Event::Datagram { .. } => {}
            }
        }
    }

    pub(super) async fn ask(&mut self, request: Request) -> Result<Reply> {
        ensure!(self.send(frame_of(0, request)), "the link takes no request");
        reply_of(self.receive().await?.pop().context("no frame")?)
    }
}

impl Drop for NativeLink {
    fn drop(&mut self) {
        self.link.sender.close();
    }
}

pub(super) fn frame_of(id: u64, request: Request) -> Bytes {
    encode_client(&ClientFrame::Request { id, request })
}

pub(super) fn reply_of(frame: Bytes) -> Result<Reply> {
    match decode_client(frame)? {
        ClientFrame::Reply { reply, .. } => Ok(reply),
        ClientFrame::Request { .. } => bail!("the node has sent a request"),
    }
}
