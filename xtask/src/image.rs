//! `cargo xtask image`: the container image, from programs that were built outside a container.
//!
//! buildah runs the last stage of the Dockerfile, and so needs no registry.
//!
//! ```text
//! target/image/
//!     dynamo.tar      for `docker load` and `podman load`
//!     oci/            the same image as an OCI layout, a format without a health check
//! ```
//!
//! With another Cargo profile the directory is `target/image-PROFILE/`, and with `--binaries` it is
//! `target/image-given/`.
//!
//! With `--check`, a single node under `runc` must require a token, pass the health check, stop with 0
//! and find its data again. `dynamo` must end at a signal, and the licences must be there.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use crate::console::{progress, say};
use crate::optimise::programs_for_users;
use crate::setup::prebuilt;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, create_empty, must_succeed, output_of};
use crate::{licences, programs};

/// The folder of the Dockerfile, the compose file and the chart.
const DEPLOY: &str = "scripts/deploy";
/// The folder of their checks.
pub(crate) const CHECKS: &str = "scripts/checks/deploy";
/// The name that the compose file expects.
const NAME: &str = "localhost/dynamo:latest";

const TO_BUILD: [Need; 2] = [
    program!("buildah", "buildah", "to make the image"),
    Need {
        name: "Mozilla's authorities",
        why: "for backups from the image to S3",
        debian_package: "ca-certificates",
        is_there: || Path::new("/usr/share/ca-certificates/mozilla").is_dir(),
    },
];

const TO_RUN: [Need; 3] = [
    program!("umoci", "umoci", "to unpack the image"),
    program!("runc", "runc", "to run containers without a daemon"),
    program!("ip", "iproute2", "to give the containers a network of their own"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Also run a single node from the image, in a container without privileges. Needs root.
    #[arg(long)]
    check: bool,
    /// Only lay out the image's files in this new directory, as the Dockerfile does.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "check")]
    files: Option<PathBuf>,
    #[command(flatten)]
    source: Source,
}

/// Where the programs of an image come from.
#[derive(Debug, clap::Args)]
pub(crate) struct Source {
    /// The Cargo profile of the programs.
    #[arg(long, default_value = programs::DIST)]
    profile: String,
    /// Take `dynamo-node` and `dynamo` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "profile")]
    binaries: Option<PathBuf>,
}

impl Source {
    fn programs(&self, workspace: &Workspace) -> Result<PathBuf> {
        let built = || programs_for_users(workspace, &self.profile);
        let programs = self.binaries.clone().map_or_else(built, Ok)?;
        prebuilt::refuse_in(&programs)?;
        Ok(programs)
    }
}

/// Makes the image, and prints the path of its archive.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if let Some(into) = &options.files {
        return lay_out(workspace, &options.source.programs(workspace)?, into);
    }
    let check = options.check.then(|| isolated(workspace)).transpose()?;
    let directory = build(workspace, &options.source)?;
    if let Some(mut check) = check {
        must_succeed(check.arg(&directory))?;
    }
    say(&directory.join("dynamo.tar").display().to_string());
    Ok(())
}

/// Makes the image, and returns its directory.
pub(crate) fn build(workspace: &Workspace, source: &Source) -> Result<PathBuf> {
    provide(&TO_BUILD)?;
    let programs = source.programs(workspace)?;
    // An image of the tests' programs never takes the place of an image for users.
    let folder = match source.profile.as_str() {
        _ if source.binaries.is_some() => "image-given".to_owned(),
        programs::DIST | programs::RELEASE => "image".to_owned(),
        profile => format!("image-{profile}"),
    };
    let directory = workspace.target().join(folder);
    let scratch = directory.join("scratch");
    create_empty(&directory)?;
    progress("making the image");
    let made = run_last_stage(workspace, &programs, &scratch, &directory);
    let removed = fs::remove_dir_all(&scratch);
    made?;
    removed?;
    Ok(directory)
}

fn lay_out(workspace: &Workspace, programs: &Path, into: &Path) -> Result<()> {
    let mut script = Command::new(workspace.root().join(DEPLOY).join("image-files.sh"));
    must_succeed(script.args([programs, into]))?;
    licences::write(workspace, &into.join("root/usr"))
}

fn run_last_stage(
    workspace: &Workspace,
    programs: &Path,
    scratch: &Path,
    into: &Path,
) -> Result<()> {
    // This folder takes the place of the stage `build`.
    let stage = scratch.join("build");
    fs::create_dir_all(&stage)?;
    lay_out(workspace, programs, &stage.join("image"))?;
    let dockerfile = fs::read_to_string(workspace.root().join(DEPLOY).join("Dockerfile"))?;
    let last = dockerfile.rfind("\nFROM ").context("the Dockerfile has no stage")?;
    fs::write(stage.join("Dockerfile"), &dockerfile[last..])?;

    let buildah = |words: &[&str]| {
        let mut buildah = Command::new("buildah");
        // A store of its own leaves the machine's images alone, and vfs needs no mounts.
        buildah.arg("--root").arg(scratch.join("store")).arg("--runroot").arg(scratch.join("run"));
        output_of(buildah.arg("--storage-driver=vfs").args(words).current_dir(into)).map(drop)
    };
    let stage = stage.to_str().context("the path of the target directory is not UTF-8")?;
    let context = format!("--build-context=build={stage}");
    let options = ["--format=docker", "--isolation=chroot", "--pull=never", "--tag", NAME];
    buildah(&[&["build", &context], &options[..], &[stage]].concat())?;
    buildah(&["push", NAME, &format!("docker-archive:dynamo.tar:{NAME}")])?;
    buildah(&["push", NAME, "oci:oci:latest"])?;
    // Without root, only buildah may remove the files of the image's user.
    buildah(&["rmi", NAME])
}

/// Fails if this machine cannot run the checks that start containers.
pub(crate) fn require_namespaces() -> Result<()> {
    let reason = "the checks of containers need root, to make a network of their own";
    output_of(namespaces().arg("true")).map(drop).context(reason)
}

/// Installs what `--check` needs, and fails if this machine cannot run it.
pub(crate) fn provide_tools() -> Result<()> {
    require_namespaces()?;
    provide(&TO_BUILD)?;
    provide(&TO_RUN)
}

/// The command of the check. It reaches no network of this machine, and all its processes end with it.
fn isolated(workspace: &Workspace) -> Result<Command> {
    provide_tools()?;
    let mut check = namespaces();
    check.args(["python3", "-u", "-B"]).arg(workspace.root().join(CHECKS).join("single_node.py"));
    Ok(check)
}

fn namespaces() -> Command {
    let mut unshare = Command::new("setpriv");
    unshare.args("--pdeathsig KILL unshare --net --pid --mount-proc --kill-child".split(' '));
    unshare
}
