//! The hosts in a node's certificate for HTTPS, and the settings that turn HTTPS on.

use dynamo_transport::Role;

use crate::machines::Host;

/// The end of a node's configuration file.
pub(crate) const SETTINGS: &str = "
# For HTTPS, remove the # from the next three lines. Clients then need the authority, ca.pem.
# [http.tls]
# certificate = \"identity/https-certificate.pem\"
# key = \"identity/https-key.pem\"
";

/// The hosts of a node's addresses, `host:port`. A node on loopback is also `localhost`, and so is a
/// node without a usable host.
pub(crate) fn hosts<'a>(addresses: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let host = |address: &String| address.rsplit_once(':')?.0.parse::<Host>().ok();
    let hosts: Vec<Host> = addresses.into_iter().filter_map(host).collect();
    // With such a name, the certificate would be the identity of a peer.
    let is_usable = |name: &String| !Role::ALL.iter().any(|role| name.ends_with(role.suffix()));
    let mut names: Vec<String> = hosts.iter().map(Host::to_string).filter(is_usable).collect();
    if names.is_empty() || hosts.iter().any(Host::is_loopback) {
        names.extend(["localhost", "127.0.0.1", "::1"].map(String::from));
    }
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_lose_ports_and_brackets_and_never_name_a_peer() {
        let of = |addresses: [&str; 2]| hosts(&addresses.map(String::from));
        assert_eq!(of(["DB.example:7100", "[2001:db8::1]:8100"]), ["2001:db8::1", "db.example"]);
        assert_eq!(of(["a.node.dynamo:7100", "10.0.0.1:8100"]), ["10.0.0.1"]);
        assert_eq!(of(["0.0.0.0:7100", "0.0.0.0:8100"]), ["127.0.0.1", "::1", "localhost"]);
        assert_eq!(
            of(["127.0.0.2:1", "127.0.0.2:2"]),
            ["127.0.0.1", "127.0.0.2", "::1", "localhost"]
        );
    }
}
