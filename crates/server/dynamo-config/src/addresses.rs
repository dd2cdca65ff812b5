//! Which addresses a node may announce to others.

use std::net::IpAddr;

use thiserror::Error;

/// An address at which no machine can be found, such as `0.0.0.0`.
#[derive(Debug, Error)]
#[error("`{0}` names no single machine, so others cannot reach a node there")]
pub struct NoMachine(String);

/// Whether an IP address can belong to one machine.
#[must_use]
pub fn is_of_a_machine(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    !address.is_unspecified() && !address.is_multicast() && !is_broadcast
}

/// Checks the host of an address, `host:port`, at which others shall find a node.
///
/// # Errors
/// The host is a wildcard, or stands for a group of machines.
pub fn check_announced(address: &str) -> Result<(), NoMachine> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let is_refused = match host.trim_matches(['[', ']']).parse() {
        Ok(address) => !is_of_a_machine(address),
        // Resolvers read `0` and `0.0` as `0.0.0.0` too.
        Err(_) => host == "*" || host.bytes().all(|byte| b"0.".contains(&byte)),
    };
    if is_refused { Err(NoMachine(address.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_and_groups_are_refused_in_every_spelling() {
        let wildcards = ["0.0.0.0", "0", "*", "[::]", "::", "[::ffff:0.0.0.0]"];
        for host in wildcards.into_iter().chain(["224.0.0.1", "[ff02::1]", "255.255.255.255"]) {
            check_announced(&format!("{host}:7100")).unwrap_err();
        }
        for host in ["10.0.0.1", "127.0.0.1", "[::1]", "[fe80::1%2]", "db0.example", "0a"] {
            check_announced(&format!("{host}:7100")).unwrap();
        }
    }
}
