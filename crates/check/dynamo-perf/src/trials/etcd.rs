//! The command lines of an etcd cluster.

use std::path::Path;

use anyhow::Result;
use dynamo_testbed::Ports;

use super::options::Options;
use crate::servers::Server;

/// etcd refuses puts once its file reaches the quota, 2 GiB by default, and it keeps every replaced
/// version. This quota is out of reach; the trial itself guards the disk.
const QUOTA_BYTES: u64 = 1 << 40;
/// etcd's default limit on a request, which is added to the size of a commit's two values.
const REQUEST_BYTES: u32 = 3 << 19;

/// How to start the members. All settings that affect speed or durability keep their defaults.
pub(super) fn create(program: &Path, directory: &Path, options: &Options) -> Result<Vec<Server>> {
    let members = usize::from(options.nodes);
    let (clients, peers) = (Ports::reserve(members)?, Ports::reserve(members)?);
    let peer = |member| format!("http://{}", peers.address(member));
    let all: Vec<String> =
        (1..=members).map(|member| format!("m{member}={}", peer(member))).collect();
    let launch = |member| {
        let address = clients.address(member);
        let flags = [
            format!("--name=m{member}"),
            format!("--listen-client-urls=http://{address}"),
            format!("--advertise-client-urls=http://{address}"),
            format!("--listen-peer-urls={}", peer(member)),
            format!("--initial-advertise-peer-urls={}", peer(member)),
            format!("--initial-cluster={}", all.join(",")),
            format!("--quota-backend-bytes={QUOTA_BYTES}"),
            format!("--max-request-bytes={}", REQUEST_BYTES + 2 * options.value_bytes),
            // Otherwise etcd logs every slow request, which costs it time.
            "--logger=zap".to_owned(),
            "--log-level=error".to_owned(),
            format!("--data-dir={}/m{member}", directory.display()),
        ];
        Server::new(program, flags, directory.join(format!("m{member}.log")), address)
    };
    fs_err::create_dir(directory)?;
    (1..=members).map(launch).collect()
}
