//! Notifies systemd, which runs a node as a service of `Type=notify`. Without systemd, this does
//! nothing.

use sd_notify::NotifyState;

/// Reports that the node accepts requests over HTTP and QUIC. The node may still be waiting for the
/// other members: if it reported later, systemd would never consider the first node of a cluster
/// started.
pub(crate) fn ready() {
    notify(NotifyState::Ready);
}

/// Reports that the node is finishing its requests, and then ends.
pub(crate) fn stopping() {
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
