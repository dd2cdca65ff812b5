//! Addresses that no other cluster on this machine uses.
//!
//! Nodes must know each other's ports in advance, and a port that was found free may be taken a
//! moment later. So nothing here looks for free ports. All of 127.0.0.0/8 is loopback on Linux: each
//! process takes an address that follows from its id, and deals out the ports with a counter.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};

/// Above the usual ports of servers, which may listen on all addresses.
const BASE_MIN: usize = 17_100;
/// The system hands out the ports from here on. Those below stay free while a node is down.
const SYSTEM_PORTS_FROM: usize = 32_768;

static NEXT_BASE: AtomicUsize = AtomicUsize::new(BASE_MIN);

/// Consecutive ports for one protocol. Server `i`, counted from 1, has the port `base + i`.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// The loopback address of all these ports.
    pub host: Ipv4Addr,
    /// The port below the first.
    pub base: u16,
    count: usize,
}

impl Ports {
    /// Takes `count` ports that this process has not used yet.
    pub fn reserve(count: usize) -> Result<Self> {
        let base = NEXT_BASE.fetch_add(count, Ordering::Relaxed);
        ensure!(base + count < SYSTEM_PORTS_FROM, "this process has used up its ports");
        // A process id has at most 22 bits, so it fits into 127.64.0.0/10.
        let host = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 64, 0, 0)) | std::process::id());
        Ok(Self { host, base: base.try_into()?, count })
    }

    /// The ports of 127.0.0.1 above a base that the user has chosen.
    #[must_use]
    pub fn above(base: u16) -> Self {
        Self { host: Ipv4Addr::LOCALHOST, base, count: usize::from(u16::MAX - base) }
    }

    /// The address of server `number`.
    ///
    /// # Panics
    /// If no port was reserved for that number.
    #[must_use]
    pub fn address(self, number: usize) -> SocketAddr {
        assert!((1..=self.count).contains(&number), "server {number} has no port in {self:?}");
        (self.host, self.base + number as u16).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_reservations_share_no_port() {
        let [first, second] = [3, 2].map(|count| Ports::reserve(count).unwrap());
        assert!(first.address(3).port() < second.address(1).port());
        assert!(first.address(1).ip().is_loopback());
    }
}
