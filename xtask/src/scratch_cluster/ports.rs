//! Finds consecutive free ports for a cluster, and keeps other scratch clusters off them.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

use anyhow::{Context, Result, bail};

/// The ports of each protocol that a cluster may use. The proxy between sites takes this many.
const PER_PROTOCOL: u16 = 16;
/// The port of the claim, and those of three protocols.
const PER_CLUSTER: u16 = 1 + 3 * PER_PROTOCOL;
/// Above the usual ports of servers, and below those that Linux gives to clients, from 32,768 on.
/// A closed connection blocks its port for a minute, so a busy client leaves no long gap there.
const BASES: Range<u16> = 20_000..32_768 - PER_CLUSTER;

/// Node `i`, counted from 1, listens on each base plus `i`.
pub(super) struct Ports {
    pub(super) quic_base: u16,
    pub(super) http_base: u16,
    pub(super) redis_base: u16,
    /// While this socket is open, other searches skip these ports, even if no node runs.
    _claim: TcpListener,
}

impl Ports {
    pub(super) fn reserve(host: Ipv4Addr) -> Result<Self> {
        for base in BASES.step_by(PER_CLUSTER.into()) {
            match Self::claim(host, base) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                outcome => return outcome.with_context(|| format!("cannot listen on {host}")),
            }
        }
        bail!("cannot find {PER_CLUSTER} free ports in a row on {host}, in {BASES:?}")
    }

    fn claim(host: Ipv4Addr, quic_base: u16) -> io::Result<Self> {
        let claim = TcpListener::bind((host, quic_base))?;
        let (http_base, redis_base) = (quic_base + PER_PROTOCOL, quic_base + 2 * PER_PROTOCOL);
        for node in 1..=PER_PROTOCOL {
            UdpSocket::bind((host, quic_base + node))?;
            TcpListener::bind((host, http_base + node))?;
            TcpListener::bind((host, redis_base + node))?;
        }
        Ok(Self { quic_base, http_base, redis_base, _claim: claim })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::{PER_CLUSTER, PER_PROTOCOL, Ports};

    /// A loopback address that no other test or process uses. A process id has at most 22 bits.
    fn own_host(test: u32) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 0, 0, 0)) | test << 22 | std::process::id())
    }

    #[test]
    fn two_clusters_share_no_port_before_their_nodes_start() {
        let [first, second] = [own_host(1); 2].map(|host| Ports::reserve(host).unwrap());
        assert!(first.redis_base + PER_PROTOCOL < second.quic_base);
    }

    #[test]
    fn the_port_of_another_server_is_skipped() {
        let host = own_host(2);
        let first = Ports::reserve(host).unwrap();
        let last_of_next = first.redis_base + PER_PROTOCOL + PER_CLUSTER;
        let _server = TcpListener::bind((host, last_of_next)).unwrap();
        assert!(Ports::reserve(host).unwrap().quic_base > last_of_next);
    }
}
