//! Moves the first node to the host of its entry: its listeners, its token and its HTTPS certificate.

use std::path::Path;

use dynamo_config::config_file;
use dynamo_config::identity_files::names;
use dynamo_config::settings::ListenAddress;
use dynamo_transport::certificates::{HTTPS_VALIDITY, Subject};

use super::first_node::{FirstNode, split};
use crate::add_node::Drafts;
use crate::authorities::read_certificates;
use crate::edits::{Edit, replace_like};
use crate::machines::{TOKEN_FILE, token_entry};
use crate::{AddNodeError, AdditionError, Machine, WriteError, https};

/// The effects of a move, apart from the edits of the node's configuration file.
#[derive(Default)]
pub(crate) struct Relocation {
    name: String,
    /// Describes each client listener that has moved, for the report.
    pub(crate) listeners: Vec<String>,
    /// The token that the node requires from now on.
    pub(crate) token: Option<String>,
    /// The reissued HTTPS certificate.
    pub(crate) certificate: Option<String>,
    pub(crate) warnings: Vec<String>,
}

impl Relocation {
    /// Changes `edit`, but writes nothing. `peers` has the QUIC addresses of all nodes.
    pub(super) fn prepare(
        (first, machine): (&FirstNode, &Machine),
        peers: &[String],
        token: &str,
        drafts: &Drafts,
        edit: &mut Edit,
    ) -> Result<Self, AdditionError> {
        let mut moved = Self { name: machine.name.clone(), ..Self::default() };
        let mut settings = quic_settings(first, machine, peers);
        settings.extend(moved.client_settings(first, machine, peers));
        for (key, value) in settings {
            let variable = format!("DYNAMO_{}", key.replace('.', "_").to_uppercase());
            if first.variables.iter().any(|(name, given)| *name == variable && *given != value) {
                moved.warnings.push(format!(
                    "{variable} would override the new `{key}` of {}; unset it before the restart",
                    machine.name
                ));
            }
            edit.set(key, value)?;
        }
        if first.is_single() && first.token.is_none() && !moved.listeners.is_empty() {
            moved.require_token(token, &drafts.files.root, edit)?;
        }
        moved.certify(machine, drafts)?;
        Ok(moved)
    }

    /// The path of the HTTPS certificate, relative to the cluster's directory.
    pub(crate) fn certificate_file(&self) -> String {
        format!("{}/identity/{}", self.name, names::HTTPS_CERTIFICATE)
    }

    pub(super) fn write_files(&self, root: &Path) -> Result<(), WriteError> {
        if let Some(token) = &self.token {
            let secret = format!("{}/identity/{}", self.name, names::SECRET);
            replace_like(root, &format!("{}/{TOKEN_FILE}", self.name), token, &secret)?;
        }
        let file = self.certificate_file();
        self.certificate.iter().try_for_each(|pem| replace_like(root, &file, pem, &file))
    }

    /// The new settings of the HTTP and Redis listeners, which keep their ports.
    fn client_settings(
        &mut self,
        first: &FirstNode,
        machine: &Machine,
        peers: &[String],
    ) -> Vec<(&'static str, String)> {
        let mut settings = Vec::new();
        let mut new_port = |protocol: &str, old: &str| {
            let (host, port) = split(old)?;
            // Once the node is in a cluster, a listener on loopback is the operator's choice.
            let follows = if host.is_loopback() { first.is_single() } else { first.is_at(&host) };
            (follows && host != machine.host && port != 0).then(|| {
                let new = machine.host.with_port(port);
                self.listeners.push(format!("{protocol} at {new} instead of {old}"));
                port
            })
        };
        if let Some(port) = new_port("HTTP", &first.http_address) {
            settings.push(("advertise.http_address", machine.host.with_port(port)));
            if machine.wildcard(peers).is_some()
                || first.running.http.address != ListenAddress::FromGenesis
            {
                settings.push(("http.address", machine.listen_address(peers, port)));
            }
        } else if let ListenAddress::Explicit(http) = first.running.http.address
            && http.ip().is_unspecified()
            && http.port() != 0
            && *first.advertised() != machine.address()
        {
            // A node that serves HTTP on all addresses, as in a container, also does so on the new one.
            settings.push(("advertise.http_address", machine.host.with_port(http.port())));
        }
        if let Some(port) =
            first.running.redis.address.and_then(|old| new_port("Redis", &old.to_string()))
        {
            settings.push(("redis.address", machine.listen_address(peers, port)));
        }
        settings
    }

    fn require_token(
        &mut self,
        token: &str,
        root: &Path,
        edit: &mut Edit,
    ) -> Result<(), AdditionError> {
        let path = root.join(&self.name).join(TOKEN_FILE);
        // An interrupted run may have written the same token already.
        if path.exists()
            && config_file::read_token(&path).map_err(AdditionError::Token)? != token.trim()
        {
            let reason = format!("{} holds another token; rename that file", path.display());
            return Err(AdditionError::Token(reason));
        }
        self.token = Some(token.to_owned());
        edit.append("http.tokens", &token_entry())
    }

    /// Adds the new host to the HTTPS certificate, which keeps its key and its other hosts.
    fn certify(&mut self, machine: &Machine, drafts: &Drafts) -> Result<(), AddNodeError> {
        let path = drafts.files.root.join(self.certificate_file());
        if !path.exists() {
            return Ok(());
        }
        let old = read_certificates(&path)?.swap_remove(0);
        let is_ours = drafts.authorities.all().any(|authority| old.is_issued_by(authority));
        let (true, Ok(Subject::Https(known))) = (is_ours, old.subject()) else {
            self.warnings.push(format!(
                "another CA issued {}, so it is unchanged; make sure that it covers {}",
                path.display(),
                machine.host
            ));
            return Ok(());
        };
        let mut missing = https::hosts([&machine.address()]);
        missing.retain(|host| !known.contains(host));
        if !missing.is_empty() {
            let subject = Subject::Https([known, missing].concat());
            self.certificate = Some(drafts.authority.renew(&old, &subject, HTTPS_VALIDITY)?);
        }
        Ok(())
    }
}

fn quic_settings(
    first: &FirstNode,
    machine: &Machine,
    peers: &[String],
) -> Vec<(&'static str, String)> {
    if *first.advertised() == machine.address() && first.address == machine.address() {
        return Vec::new();
    }
    let needs_listen = match first.running.listen {
        ListenAddress::FromGenesis => machine.wildcard(peers).is_some(),
        // The operator chose any other address deliberately, perhaps for an address translation.
        ListenAddress::Explicit(at) => {
            let is_outdated = !first.is_single() && at.to_string() == first.address;
            at.ip().is_loopback() || at.port() != machine.quic_port || is_outdated
        }
    };
    let listen = needs_listen.then(|| ("listen", machine.listen_address(peers, machine.quic_port)));
    [("advertise.address", machine.address())].into_iter().chain(listen).collect()
}
