//! The counters of an endpoint. They start at zero when it is bound.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::close::CloseCode;

/// Declares the live counters and their snapshot from one list, so that none is forgotten.
macro_rules! counters {
    ($($(#[doc = $help:literal])+ $name:ident,)*) => {
        /// A snapshot of an endpoint's counters. Each only grows while the endpoint lives.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Counters { $($(#[doc = $help])+ pub $name: u64,)* }

        /// The live counters.
        #[derive(Debug, Default)]
        pub(crate) struct Tally { $(pub(crate) $name: AtomicU64,)* }

        impl Tally {
            pub(crate) fn snapshot(&self) -> Counters {
                Counters { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }

        impl Counters {
            /// Every counter with its name, for exporters.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }

            /// What the counter of this name counts, for exporters; `None` if there is no such
            /// counter.
            #[must_use]
            pub fn help(name: &str) -> Option<&'static str> {
                let all = [$((stringify!($name), concat!($($help),+)),)*];
                let (_, help) = all.into_iter().find(|(known, _)| *known == name)?;
                Some(help.trim_start())
            }
        }
    };
}

counters! {
    /// Links that were authenticated and announced as connected.
    links_opened,
    /// Announced links that have ended.
    links_closed,
    /// Handshakes that failed in QUIC or TLS: wrong authority, expired or no certificate, no
    /// common protocol, peer gone.
    handshakes_failed,
    /// Handshakes or hellos that took too long.
    handshakes_timed_out,
    /// Dials that were given up because the node had connected by itself.
    dials_overtaken,
    /// Incoming connections that were asked to prove their address first.
    handshakes_retried,
    /// Incoming connections refused because too many handshakes were in progress.
    handshakes_overload,
    /// Peers refused because their role does not match the protocol, or because their certificate
    /// does not name exactly one peer.
    refused_role,
    /// Peers refused because their name is not that of their certificate, or not the one that was
    /// dialled.
    refused_name,
    /// Peers refused because their hello could not be read.
    refused_hello,
    /// Peers refused because there is no common version.
    refused_version,
    /// Peers refused because their fingerprint differs.
    refused_fingerprint,
    /// Peers refused because there are too many client links.
    refused_links,
    /// Peers refused because another process runs with their identity.
    refused_copy,
    /// Frames handed to QUIC.
    frames_sent,
    /// Bytes of the frames sent, with headers.
    bytes_sent,
    /// Frames received with a correct checksum.
    frames_received,
    /// Bytes of the frames received, with headers.
    bytes_received,
    /// Frames refused because the lane's queue was full.
    queue_full,
    /// Connections closed because of a frame longer than the limit.
    bad_frame_length,
    /// Connections closed because of a frame with a wrong checksum.
    bad_frame_checksum,
    /// Connections closed because of a frame with an unknown version or unknown flags.
    bad_frame_version,
    /// Connections closed because of an unknown, repeated or broken lane.
    bad_lane,
    /// Datagrams handed to QUIC.
    datagrams_sent,
    /// Datagrams delivered as events.
    datagrams_received,
    /// Datagrams dropped because the consumer had fallen behind.
    datagrams_dropped,
}

/// Adds to a counter.
pub(crate) fn add(counter: &AtomicU64, by: u64) {
    // No other memory access depends on a counter, so the cheapest ordering is enough.
    counter.fetch_add(by, Ordering::Relaxed);
}

impl Tally {
    /// Counts a connection that this side closes because of the peer.
    pub(crate) fn count_refusal(&self, code: CloseCode) {
        let counter = match code {
            CloseCode::RoleRefused => &self.refused_role,
            CloseCode::NameMismatch => &self.refused_name,
            CloseCode::HelloMalformed => &self.refused_hello,
            CloseCode::VersionMismatch => &self.refused_version,
            CloseCode::FingerprintMismatch => &self.refused_fingerprint,
            CloseCode::TooManyLinks => &self.refused_links,
            CloseCode::HelloTimeout => &self.handshakes_timed_out,
            CloseCode::FrameLength => &self.bad_frame_length,
            CloseCode::FrameChecksum => &self.bad_frame_checksum,
            CloseCode::FrameVersion => &self.bad_frame_version,
            CloseCode::LaneInvalid | CloseCode::LaneBroken => &self.bad_lane,
            CloseCode::Dropped
            | CloseCode::Shutdown
            | CloseCode::Replaced
            | CloseCode::Unwanted => return,
        };
        add(counter, 1);
    }
}
