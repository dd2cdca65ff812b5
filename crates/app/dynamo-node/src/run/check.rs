//! Reads and checks a node's files, without changing anything.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

use dynamo_config::addresses::check_announced;
use dynamo_config::expiry::{Expiries, Expiry};
use dynamo_config::file_modes;
use dynamo_config::genesis_file::{self, GenesisFile};
use dynamo_config::identity_files::{self, AuthorityDigests, ClusterSecret, NodeIdentity};
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_config::tls_files::{self, TlsFilesError};
use dynamo_membership::Genesis;
use dynamo_protocol::{Announcement, MemberInfo};
use dynamo_runtime::run_marker::RunMarker;
use dynamo_service::clock::Clock;
use dynamo_storage::DirectoryStamp;
use dynamo_tls::Certificate;
use dynamo_transport::{Identity, Trust};
use dynamo_types::{ClusterId, Format, NodeId};

use super::error::RunError;
use crate::reload::warn_of_tokens_in_clear;

/// A node's identity and addresses, as [`check()`] found them.
#[derive(Debug)]
pub struct Checked {
    /// This node's id.
    pub node: NodeId,
    /// The id of this node's cluster.
    pub cluster: ClusterId,
    /// Whether this node has run before.
    pub has_run: bool,
    pub(super) marker: RunMarker,
    pub(super) genesis: Genesis,
    /// The format with which the cluster began.
    pub(super) format: Format,
    /// What this node announces of itself, if the genesis file does not name it.
    pub(super) joins: Option<MemberInfo>,
    pub(super) announcement: Announcement,
    pub(super) identity: Identity,
    pub(super) trust: Trust,
    pub(super) authorities: AuthorityDigests,
    pub(super) secret: ClusterSecret,
    pub(super) quic: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) https: Option<Certificate>,
    pub(super) expiries: Expiries,
}

impl Checked {
    pub(super) fn verify_https(&self, settings: &Settings) -> Result<(), TlsFilesError> {
        let now = Clock::start().now().wall;
        self.https.iter().try_for_each(|https| tls_files::verify(&settings.http.tls, https, now))
    }

    pub(super) fn stamp(&self) -> DirectoryStamp {
        DirectoryStamp { cluster: self.cluster.to_string(), node: self.node.to_string() }
    }
}

/// Reads and checks a node's files, on any machine. [`check_machine`](super::check_machine) checks the rest.
///
/// # Errors
/// The first problem that would keep the node from starting, or its peers from accepting it.
pub fn check(settings: &Settings) -> Result<Checked, RunError> {
    let checked = read_files(settings)?;
    identity_files::verify(&settings.identity, &checked.identity, &checked.trust)?;
    checked.verify_https(settings)?;
    Ok(checked)
}

/// The address on which a node listens for HTTP.
///
/// # Errors
/// The settings leave it to the node's files, which cannot be read.
pub fn http_address(settings: &Settings) -> Result<SocketAddr, RunError> {
    match settings.http.address {
        ListenAddress::Explicit(address) => Ok(address),
        ListenAddress::FromGenesis => Ok(read_files(settings)?.http),
    }
}

pub(super) fn read_files(settings: &Settings) -> Result<Checked, RunError> {
    for path in settings.private_files.iter().chain([&settings.data]) {
        file_modes::warn_if_exposed(path);
    }
    let GenesisFile { genesis, format } = genesis_file::read_whole(&settings.genesis)?;
    let NodeIdentity { node, identity, trust, authorities, secret, expiries } =
        identity_files::read(&settings.identity, &genesis.ca_fingerprint)?;
    let own = genesis.members.iter().find(|member| member.node == node);
    let joins = if own.is_some() { None } else { Some(joining_member(node, settings)?) };
    let own = own.map(MemberInfo::from).or_else(|| joins.clone());
    let own = own.expect("a node that is no member of the genesis joins");
    let announcement = settings.advertise.over(&own);
    let quic = listen_address(settings.listen, &announcement.address)?;
    let http = listen_address(settings.http.address, &announcement.http_address)?;
    let protected = settings.http.insecure || !settings.http.credentials.is_empty();
    if !http.ip().is_loopback() && !protected {
        return Err(RunError::OpenHttp { address: http });
    }
    if let Some(address) = settings.redis.address.filter(|at| !at.ip().is_loopback() && !protected)
    {
        return Err(RunError::OpenRedis { address });
    }
    let https = tls_files::read(&settings.http.tls)?;
    let expiries = Expiries { https: https.as_ref().map(Expiry::of_chain), ..expiries };
    expiries.warn(Clock::start().now().wall);
    warn_of_tokens_in_clear(settings, http);
    let cluster = genesis.cluster;
    let marker = run_marker(settings, cluster, node)?;
    let has_run = marker.is_there()?;
    for address in [&announcement.address, &announcement.http_address] {
        match check_announced(address).map_err(RunError::Announcement) {
            // Earlier releases accepted such a genesis, and an upgrade must not stop its nodes.
            Err(error) if has_run => tracing::warn!("{error}"),
            checked => checked?,
        }
    }
    Ok(Checked {
        node,
        cluster,
        has_run,
        marker,
        genesis,
        format,
        joins,
        announcement,
        identity,
        trust,
        authorities,
        secret,
        quic,
        http,
        https,
        expiries,
    })
}

fn run_marker(
    settings: &Settings,
    cluster: ClusterId,
    node: NodeId,
) -> Result<RunMarker, RunError> {
    let marker = RunMarker::new(&settings.identity, cluster, node);
    match &settings.run_marker {
        directory if directory.as_os_str().is_empty() => Ok(marker),
        directory if directory.starts_with(&settings.data) => Err(RunError::MarkerInData),
        directory => Ok(marker.moved_to(directory)),
    }
}

/// What a node announces of itself if the genesis file does not name it.
fn joining_member(node: NodeId, settings: &Settings) -> Result<MemberInfo, RunError> {
    let advertise = &settings.advertise;
    let zone = settings.join.zone.as_ref().map(ToString::to_string);
    match (&advertise.name, &advertise.address, &advertise.http_address, zone) {
        (Some(name), Some(address), Some(http_address), Some(zone)) => Ok(MemberInfo {
            node,
            name: name.clone(),
            address: address.clone(),
            http_address: http_address.clone(),
            weight: settings.join.weight,
            zone,
        }),
        (name, address, http_address, zone) => {
            let needed = [
                ("`advertise.name`", name.is_none()),
                ("`advertise.address`", address.is_none()),
                ("`advertise.http_address`", http_address.is_none()),
                ("`join.zone`", zone.is_none()),
            ];
            let missing = needed.iter().filter(|(_, is_missing)| *is_missing);
            Err(RunError::CannotJoin {
                node,
                identity: settings.identity.clone(),
                genesis: settings.genesis.clone(),
                missing: missing.map(|(key, _)| *key).collect::<Vec<_>>().join(", "),
            })
        }
    }
}

fn listen_address(chosen: ListenAddress, advertised: &str) -> Result<SocketAddr, RunError> {
    let refused = |source| RunError::Address { address: advertised.to_owned(), source };
    match chosen {
        ListenAddress::Explicit(address) => Ok(address),
        ListenAddress::FromGenesis => {
            let mut found = advertised.to_socket_addrs().map_err(refused)?;
            found.next().ok_or_else(|| refused(io::ErrorKind::AddrNotAvailable.into()))
        }
    }
}
