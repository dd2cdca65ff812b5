//! Assembles the event loop around a state machine, a database and an endpoint.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use dynamo_config::settings::Settings;
use dynamo_membership::Genesis;
use dynamo_protocol::Node;
use dynamo_service::clock::Clock;
use dynamo_service::input::{Input, NodeHandle};
use dynamo_service::{MemberNames, SharedExpiries};
use dynamo_storage::StorageEngine;
use dynamo_transport::{BindError, Endpoint, EndpointConfig, Events, HelloConfig, Identity, Trust};
use dynamo_types::{Format, NodeId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::effect_executor::{AcknowledgeRecovery, EffectExecutor};
use crate::event_loop::{EventLoop, OnPanic, Sources};
use crate::formats::DataFormat;
use crate::native::NativeServer;
use crate::peers::Peers;
use crate::survey::{SharedAccess, Survey};
use crate::worker::Worker;
use crate::{copies, seeds};

/// Bound of the event loop's input queue: more than the listeners together ask with their default limits. This
/// queue knows no tenants, so the limits that they share must be reached first.
const INPUTS_MAX: usize = 8192;

/// The event loop's input queue. It is created before the state machine, whose
/// [options](crate::node_options) refer to its memory budget.
#[derive(Debug)]
pub struct InputQueue {
    pub(crate) handle: NodeHandle,
    inputs: mpsc::Receiver<Input>,
}

impl Default for InputQueue {
    fn default() -> Self {
        let (handle, inputs) = NodeHandle::channel(INPUTS_MAX);
        Self { handle, inputs }
    }
}

/// The open database of a node.
#[expect(missing_debug_implementations, reason = "neither an engine nor a closure has one")]
pub struct Disk {
    /// The rows.
    pub engine: Arc<dyn StorageEngine>,
    /// Tells the engine that the state machine has recorded a loss of data.
    pub acknowledge_recovery: AcknowledgeRecovery,
    /// The claim on the data directory.
    pub format: DataFormat,
}

/// A node that is ready to [`run`](Self::run).
pub struct Runtime {
    /// Where listeners send their requests.
    pub handle: NodeHandle,
    /// The members' names, which the runtime keeps current.
    pub names: MemberNames,
    /// The expiries that metrics and findings show. The caller keeps them current.
    pub expiries: SharedExpiries,
    /// The tokens and TLS settings that members compare. The caller keeps them current.
    pub access: SharedAccess,
    event_loop: EventLoop,
    sources: Sources,
    on_panic: OnPanic,
    /// The tasks that watch the seeds and wait for a refusal as a copy.
    watchers: JoinSet<()>,
}

impl Runtime {
    /// Starts the threads for storage and for long work, and the search at the seeds. Must be called within
    /// Tokio's runtime. The machine needs the [options](crate::node_options) that were made for this queue.
    ///
    /// # Errors
    /// The system refuses to start a thread.
    pub fn start(
        own: NodeId,
        (machine, InputQueue { handle, inputs }): (Node, InputQueue),
        mut disk: Disk,
        (endpoint, events): (&Arc<Endpoint>, Events),
        settings: &Settings,
        clock: Clock,
        on_panic: OnPanic,
    ) -> io::Result<Self> {
        disk.format.require_of(endpoint);
        let names = MemberNames::default();
        let mut peers = Peers::new(own, Arc::downgrade(endpoint), names.clone());
        peers.refuse(machine.revoked());
        let directory = peers.directory.clone();
        let native = NativeServer::new(&handle, settings, clock);
        let survey = Survey::new(own, Arc::clone(&disk.engine), settings);
        let (expiries, access) = (survey.expiries.clone(), survey.access.clone());
        let memory = handle.memory(settings.bytes_in_flight_max);
        let (worker, finished) = Worker::start(on_panic)?;
        let (executor, results) =
            EffectExecutor::start(disk, settings, memory, clock, (native, peers, worker))?;
        let event_loop = EventLoop::new(machine, clock, executor, survey, handle.standing());
        let watch =
            |seed: &String| seeds::watch(Arc::clone(endpoint), directory.clone(), seed.clone());
        let mut watchers: JoinSet<()> = settings.seeds.iter().map(watch).collect();
        watchers.spawn(seeds::watch_successors(Arc::clone(endpoint), directory));
        watchers.spawn(copies::watch(Arc::clone(endpoint), handle.clone(), names.clone()));
        Ok(Self {
            handle,
            names,
            expiries,
            access,
            event_loop,
            sources: Sources { inputs, results, finished, events },
            on_panic,
            watchers,
        })
    }

    /// Serves until [`NodeHandle::stop`], then finishes all writes and syncs the database.
    ///
    /// Keep the returned events until the endpoint has shut down: the transport sends the last
    /// replies only while they exist.
    pub async fn run(mut self) -> Events {
        let events = self.event_loop.run(self.sources, self.on_panic).await;
        self.watchers.shutdown().await;
        events
    }
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime").finish_non_exhaustive()
    }
}

/// Creates the endpoint that the other nodes and the native clients share.
///
/// # Errors
/// The address cannot be bound, or TLS refuses the identity.
pub fn bind_quic(
    listen: SocketAddr,
    identity: Identity,
    trust: Trust,
    genesis: &Genesis,
    settings: &Settings,
) -> Result<(Endpoint, Events), BindError> {
    let hello = HelloConfig {
        version_min: Format::FIRST.0,
        version_max: Format::NEWEST.0,
        fingerprint: genesis.fingerprint().to_vec(),
    };
    let limits = dynamo_transport::Limits {
        idle_timeout: settings.quic_idle_timeout,
        keep_alive: settings.quic_keep_alive,
        lane_window_bytes: settings.quic_window_bytes,
        ..dynamo_transport::Limits::default()
    };
    let wanted = limits.socket_buffer_bytes;
    let (endpoint, events) =
        Endpoint::bind_exclusive(EndpointConfig { listen, identity, trust, hello, limits })?;
    // 64 MiB by default. A lone client can use a whole window.
    endpoint.bound_client_windows(32 * settings.quic_window_bytes as usize);
    let granted = endpoint.socket_buffer_bytes();
    if granted < wanted {
        tracing::warn!(
            granted,
            "the system limits the UDP buffers, so bursts will lose packets: run `sysctl -w \
             net.core.rmem_max={wanted} net.core.wmem_max={wanted}`, and restart the node"
        );
    }
    Ok((endpoint, events))
}

#[cfg(test)]
mod stall_tests;
