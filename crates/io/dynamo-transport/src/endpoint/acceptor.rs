//! Accepts incoming connections.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quinn::Incoming;
use rustls::pki_types::UnixTime;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::greeting::{self, GreetingError};
use super::refusals;
use super::shared::Shared;
use crate::close::{CloseCode, DisconnectReason};
use crate::counters;
use crate::runtime::paced;

/// Certificates name their expiry in whole seconds.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts connections until the endpoint shuts down.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        let incoming = tokio::select! {
            biased;
            () = shared.closing() => return,
            incoming = shared.quinn.accept() => incoming,
        };
        let Some(incoming) = incoming else { return };
        triage(&shared, incoming);
    }
}

/// Shuts the endpoint down when the consumer of its events is gone.
pub(super) async fn watch_consumer(shared: Arc<Shared>) {
    tokio::select! {
        () = shared.closing() => {}
        () = shared.events.consumer_gone() => shared.begin_shutdown(),
    }
}

/// Closes the links whose certificates have expired, because TLS checks them only in the handshake.
pub(super) async fn watch_expiries(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            () = shared.closing() => return,
            () = sleep(EXPIRY_INTERVAL) => shared.registry().close_expired_links(UnixTime::now()),
        }
    }
}

/// Accepts an incoming connection unless too many handshakes are in progress. Beyond the first
/// limit, a peer must prove its address, so that a forged address costs only one packet. Beyond the
/// second limit, all further connections are refused.
fn triage(shared: &Arc<Shared>, incoming: Incoming) {
    let under_way = shared.handshakes.load(Ordering::Relaxed);
    if under_way >= shared.limits.handshakes_max {
        counters::add(&shared.tally.handshakes_overload, 1);
        incoming.refuse();
    } else if under_way >= shared.limits.handshakes_before_retry && incoming.may_retry() {
        counters::add(&shared.tally.handshakes_retried, 1);
        incoming.retry().expect("it may be asked to retry");
    } else {
        let under_way = HandshakeGuard::new(shared.clone());
        shared.spawn(async move { take(&under_way.0, incoming).await });
    }
}

/// Counts a handshake as in progress while this value lives.
struct HandshakeGuard(Arc<Shared>);

impl HandshakeGuard {
    fn new(shared: Arc<Shared>) -> Self {
        shared.handshakes.fetch_add(1, Ordering::Relaxed);
        Self(shared)
    }
}

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        self.0.handshakes.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn take(shared: &Arc<Shared>, incoming: Incoming) {
    let address = incoming.remote_address();
    let handshake = async {
        // A member must not wait behind a crowd of clients.
        if shared.registry().has_peer_at(address) {
            return incoming.accept()?.await;
        }
        shared.handshake_rounds.admit(1).await;
        paced(&shared.handshake_steps, || incoming.accept()).await?
    };
    let deadline = shared.limits.handshake_timeout;
    let connection = match timeout(deadline, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            // The alert identifies the refusal, because the error's text may hold the current time.
            let alert = refusals::tls_alert(&error);
            if alert
                .is_some_and(|alert| shared.refusals.should_log(address.ip(), &alert.to_string()))
            {
                warn!(%address, %error, "a peer cannot connect");
            } else {
                debug!(%address, %error, "handshake failed");
            }
            counters::add(&shared.tally.handshakes_failed, 1);
            return;
        }
        Err(_) => {
            counters::add(&shared.tally.handshakes_timed_out, 1);
            return;
        }
    };
    let greeting = greeting::as_acceptor(shared, &connection);
    let error = match timeout(deadline, greeting).await {
        Ok(Ok(greeted)) => match shared.install(connection.clone(), &greeted) {
            Ok(_link) => return,
            Err(error) => error,
        },
        Ok(Err(GreetingError::Copy)) => return,
        Ok(Err(GreetingError::Lost(error))) => {
            debug!(%address, %error, "peer left before it was greeted");
            // A peer that only asked for this node's name has not failed.
            if DisconnectReason::from_error(&error) != DisconnectReason::Peer(CloseCode::Unwanted) {
                counters::add(&shared.tally.handshakes_failed, 1);
            }
            return;
        }
        Ok(Err(error)) => error,
        Err(_) => GreetingError::Refused(CloseCode::HelloTimeout),
    };
    let (code, reason) = error.refusal().expect("the connection still exists");
    if let (GreetingError::Barred(peer, _), Some(report)) = (&error, shared.on_barred.get()) {
        report(peer, address, reason);
    }
    let peer = greeting::certified_peer(&connection).map(tracing::field::display);
    if refusals::is_permanent(code) && shared.refusals.should_log(address.ip(), reason) {
        warn!(%address, peer, %reason, "a peer was refused");
    } else {
        debug!(%address, peer, %reason, "peer refused");
    }
    shared.tally.count_refusal(code);
    connection.close(code.wire(), reason.as_bytes());
}
