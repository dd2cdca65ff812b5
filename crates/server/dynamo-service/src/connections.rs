//! Accepts the connections of a TCP listener, and shares their limit between [tenants](crate::tenants).
//!
//! A connection's tenant is known only once it has shown a token. So a few connections beyond the limit are
//! accepted, in *reserved* slots. If such a connection belongs to a tenant with fewer connections than another, it
//! *displaces* the longest idle connection of the tenant with the most. Otherwise its listener refuses it.

mod slots;

use std::net::SocketAddr;
use std::time::Duration;

use dynamo_config::access::AccessTable;
use dynamo_types::Instant;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::clock::Clock;
use crate::input::NodeHandle;
use crate::sockets;
use slots::Slots;
pub use slots::{Slot, Status};

/// The connections beyond the limit: reserved ones, and displaced ones that are closing. Each ends or becomes regular
/// within a few round trips. Their file descriptors come from those that the node keeps for other purposes.
pub const RESERVED_MAX: usize = 32;

/// If no slot has become free for this long, new connections are refused instead of waiting.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The open connections of one listener, each with a task of its own.
#[derive(Debug)]
pub struct Connections {
    listener: TcpListener,
    connections_max: usize,
    clock: Clock,
    slots: Slots,
    tasks: JoinSet<()>,
    /// A connection that has no slot yet. Further ones wait in the system's backlog.
    waiting: Option<(TcpStream, SocketAddr)>,
    /// Since when connections have waited without any task ending.
    waits_since: Option<Instant>,
}

/// A connection for which the listener should [spawn](Connections::spawn) a task.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub socket: TcpStream,
    /// The client's address.
    pub address: SocketAddr,
    /// The task must keep this until the connection has closed.
    pub slot: Slot,
}

/// The result of [`Connections::next`].
#[derive(Debug)]
pub enum Event {
    /// A new connection has a regular or a reserved slot.
    Accepted(Accepted),
    /// A new connection has found no slot.
    Refused(TcpStream),
    /// A connection's task has ended.
    Closed,
}

impl Connections {
    /// `tokens` tells whether clients have credentials.
    #[must_use]
    pub fn new(
        listener: TcpListener,
        connections_max: usize,
        node: &NodeHandle,
        tokens: AccessTable,
        clock: Clock,
    ) -> Self {
        let slots = Slots::new(connections_max, node.tenants().clone(), tokens);
        let (tasks, waiting, waits_since) = (JoinSet::new(), None, None);
        Self { listener, connections_max, clock, slots, tasks, waiting, waits_since }
    }

    /// The number of open connections.
    #[must_use]
    pub fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Waits for the next event. Dropping the future loses none.
    pub async fn next(&mut self) -> Event {
        loop {
            let is_full = self.tasks.len() >= self.connections_max + RESERVED_MAX;
            self.slots.set_crowded(is_full && self.waiting.is_some());
            let mut refusal_time = None;
            if let Some((socket, address)) = self.waiting.take() {
                let now = self.clock.monotonic();
                if !is_full {
                    let slot = self.slots.add(address.ip(), now);
                    return Event::Accepted(Accepted { socket, address, slot });
                }
                let until = *self.waits_since.get_or_insert(now) + SLOT_WAIT_MAX;
                if now >= until {
                    return Event::Refused(socket);
                }
                (self.waiting, refusal_time) = (Some((socket, address)), Some(until));
            }
            let accept = async {
                match refusal_time {
                    Some(until) => tokio::time::sleep_until(self.clock.sleep_target(until)).await,
                    None => self.waiting = Some(sockets::accept(&self.listener).await),
                }
            };
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => {
                    sockets::report_panic(ended);
                    self.waits_since = None;
                    return Event::Closed;
                }
                () = accept => {}
            }
        }
    }

    /// Runs the task of an accepted connection.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Stops listening, tells all connections to [close](Slot::closing), and gives them `grace` for that. The
    /// connections in the system's backlog are served too, because their clients may have sent a request.
    pub async fn finish<F: Future<Output = ()> + Send + 'static>(
        mut self,
        grace: Duration,
        mut serve: impl FnMut(Accepted) -> F,
    ) {
        let room = self.connections_max.saturating_sub(self.tasks.len());
        let backlog = sockets::stop_listening(self.listener, room);
        for (socket, address) in self.waiting.into_iter().chain(backlog) {
            let slot = self.slots.add(address.ip(), self.clock.monotonic());
            slot.close();
            self.tasks.spawn(serve(Accepted { socket, address, slot }));
        }
        self.slots.close_all();
        sockets::finish(self.tasks, grace).await;
    }
}
