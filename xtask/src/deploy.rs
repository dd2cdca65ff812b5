//! `cargo xtask deploy`: follows the manual on containers, with a real Docker or a real Kubernetes.
//!
//! This task installs the tools. `scripts/checks/deploy/lab.sh` gives them a machine of their own, and the
//! scripts beside it do the rest.
//!
//! Docker runs the README's commands, a backup, the growth of a single node and the compose file, also
//! behind nginx during a rolling restart. `--build` also builds the image there, without PGO.
//! Kubernetes runs the chart with HTTPS under the pod security standard `restricted`. While clients
//! write, it passes an upgrade, a new token, scaling, a renewal, a new CA, a lost volume and a
//! scheduled backup, and no request may fail. Then everything is deleted and restored.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::console::progress;
use crate::image::{self, CHECKS, Source};
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};
use crate::{conda, s3, shared_cache};

/// Packages of conda-forge, each with one of its programs.
const KUBERNETES: [(&str, &str); 9] = [
    ("coredns=1.8.4", "coredns"),
    ("etcd=3.4.16", "etcd"),
    ("kubernetes-client=1.34.3", "kubectl"),
    ("kubernetes-helm=4.2.0", "helm"),
    ("kubernetes-node=1.34.3", "kube-proxy"),
    ("kubernetes-node=1.34.3", "kubelet"),
    ("kubernetes-server=1.34.3", "kube-apiserver"),
    ("kubernetes-server=1.34.3", "kube-controller-manager"),
    ("kubernetes-server=1.34.3", "kube-scheduler"),
];

/// A release of Debian, and the packages that a root file system has beyond the least.
type System = (&'static str, &'static str);

/// The machine of the checks. Debian 13 has Docker 26.
const LAB: System = (
    "trixie",
    "busybox-static,containerd,containernetworking-plugins,curl,docker-buildx,docker-cli,\
     docker-compose,docker.io,iproute2,iptables,mount,nginx,openssl,python3,redis-tools",
);
/// With this machine's Rust, it stands in for the Dockerfile's base image, which no check may download.
const BUILDER: System = ("bookworm", "ca-certificates,g++,libclang-dev,make");

const MMDEBSTRAP: Need =
    program!("mmdebstrap", "mmdebstrap", "to install Docker beside this machine's own system");

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    check: Check,
}

#[derive(Debug, clap::Subcommand)]
enum Check {
    /// Run a single node and the compose file.
    #[command(alias = "compose")]
    Docker {
        /// Let Docker build the image, without training.
        #[arg(long, conflicts_with_all = ["profile", "binaries"])]
        build: bool,
        #[command(flatten)]
        source: Source,
    },
    /// Take the chart through its procedures, while clients write.
    #[command(aliases = ["pods", "validate"])]
    Kubernetes(Source),
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    image::require_namespaces()?;
    let image = |source| anyhow::Ok(("/given/image".to_owned(), image::build(workspace, source)?));
    let (script, mounts) = match &options.check {
        Check::Docker { build: true, .. } => ("docker.py", builder()?),
        Check::Docker { source, .. } => ("docker.py", vec![image(source)?]),
        Check::Kubernetes(source) => {
            let programs = KUBERNETES.iter().map(install).chain([s3::minio()]);
            let mounts = programs.map(|program| on_the_path(program?)).chain([image(source)]);
            ("kubernetes.py", mounts.collect::<Result<_>>()?)
        }
    };
    let mut lab = Command::new(workspace.root().join(CHECKS).join("lab.sh"));
    lab.arg(root_of(LAB)?).arg(script);
    for (inside, outside) in mounts {
        lab.arg(outside).arg(inside);
    }
    must_succeed(&mut lab)
}

/// The parts of the base image, each with its place in the lab.
fn builder() -> Result<Vec<(String, PathBuf)>> {
    let home = |name| std::env::var_os(name).with_context(|| format!("rustup has not set {name}"));
    Ok(vec![
        ("/given/base".to_owned(), root_of(BUILDER)?),
        ("/given/rust/cargo".to_owned(), home("CARGO_HOME")?.into()),
        ("/given/rust/rustup".to_owned(), home("RUSTUP_HOME")?.into()),
    ])
}

fn root_of((release, packages): System) -> Result<PathBuf> {
    provide(&[MMDEBSTRAP])?;
    let is_complete = |directory: &Path| {
        let has = |name| directory.join("usr/share/doc").join(name).symlink_metadata().is_ok();
        packages.split(',').all(has)
    };
    shared_cache::tool(&format!("debian-{release}"), is_complete, |fresh| {
        progress(&format!("installing Debian {release} in a directory, once for this machine"));
        let mut install = Command::new("mmdebstrap");
        install.args(["--quiet", "--variant=apt", "--include", packages, release]);
        must_succeed(install.arg(fresh))
    })
}

fn install((package, program): &(&str, &str)) -> Result<PathBuf> {
    let missing = || format!("cannot install {program}: micromamba is missing; put it on the path");
    conda::pinned(package, program)?.with_context(missing)
}

fn on_the_path(program: PathBuf) -> Result<(String, PathBuf)> {
    let name = program.file_name().context("a program has a name")?;
    Ok((format!("/usr/local/bin/{}", name.display()), program))
}
