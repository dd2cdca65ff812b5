//! `cargo xtask deploy`: checks the compose file and the Helm chart without Docker or a cluster.
//!
//! This task installs the tools. The scripts in `scripts/deploy/checks` do the rest.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::image::{self, Source};
use crate::workspace::{Workspace, must_succeed};
use crate::{conda, s3};

/// A package of conda-forge, and its program.
type Tool = (&'static str, &'static str);

const COMPOSE: Tool = ("docker-compose=5.5.1", "docker-compose");
const HELM: Tool = ("kubernetes-helm=4.2.0", "helm");
const KUBECTL: Tool = ("kubernetes-client=1.34.3", "kubectl");
const API_SERVER: Tool = ("kubernetes-server=1.34.3", "kube-apiserver");
const ETCD: Tool = ("etcd=3.4.16", "etcd");

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    check: Check,
}

#[derive(Debug, clap::Subcommand)]
enum Check {
    /// Validate both, and install the chart in an API server of Kubernetes that runs no pods.
    Validate(Source),
    /// Run the services of the compose file as containers.
    Compose(Source),
    /// Run the chart's pods as containers: restarts, a lost volume, a fourth node and a backup.
    Pods(Source),
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let (script, source, tools): (_, _, &[Tool]) = match &options.check {
        Check::Validate(source) => {
            ("validate.py", source, &[COMPOSE, HELM, KUBECTL, API_SERVER, ETCD])
        }
        Check::Compose(source) => ("compose.py", source, &[COMPOSE]),
        Check::Pods(source) => ("pods.py", source, &[HELM, KUBECTL]),
    };
    let mut check = image::isolated(workspace, script)?;
    let mut programs = tools.iter().map(install).collect::<Result<Vec<_>>>()?;
    if matches!(options.check, Check::Pods(_)) {
        programs.push(s3::server()?.context(s3::NO_SERVER)?);
    }
    must_succeed(check.env("PATH", path_with(&programs)?).arg(image::build(workspace, source)?))
}

fn install((package, program): &Tool) -> Result<PathBuf> {
    let missing = || format!("cannot install {program}: micromamba is missing; put it on the path");
    conda::pinned(package, program)?.with_context(missing)
}

/// This program's path, after the folders of these programs.
fn path_with(programs: &[PathBuf]) -> Result<OsString> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = programs.iter().filter_map(|program| Some(program.parent()?.to_owned()));
    Ok(env::join_paths(folders.chain(env::split_paths(&path)))?)
}
