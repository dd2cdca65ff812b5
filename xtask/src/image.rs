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

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use fs_err as fs;

use crate::console::{progress, say};
use crate::optimise::programs_for_users;
use crate::programs;
use crate::setup::prebuilt;
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, create_empty, must_succeed, output_of};

/// The folder of the Dockerfile, the compose file, the chart and their checks.
pub(crate) const DEPLOY: &str = "scripts/deploy";
/// The name that the compose file expects.
const NAME: &str = "localhost/dynamo:latest";

const TO_BUILD: [Need; 2] = [
    Need {
        name: "buildah",
        why: "to make the image",
        debian_package: "buildah",
        is_there: || find_program("buildah").is_some(),
    },
    Need {
        name: "Mozilla's authorities",
        why: "for backups from the image to S3",
        debian_package: "ca-certificates",
        is_there: || Path::new("/usr/share/ca-certificates/mozilla").is_dir(),
    },
];

const TO_RUN: [Need; 3] = [
    Need {
        name: "umoci",
        why: "to unpack the image",
        debian_package: "umoci",
        is_there: || find_program("umoci").is_some(),
    },
    Need {
        name: "runc",
        why: "to run containers without a daemon",
        debian_package: "runc",
        is_there: || find_program("runc").is_some(),
    },
    Need {
        name: "ip",
        why: "to give the containers a network of their own",
        debian_package: "iproute2",
        is_there: || find_program("ip").is_some(),
    },
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Also run a single node from the image, in a container without privileges. Needs root.
    #[arg(long)]
    check: bool,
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

impl Options {
    pub(crate) fn for_ci() -> Self {
        Self { check: true, source: Source { profile: programs::DEV.to_owned(), binaries: None } }
    }
}

/// Makes the image, and prints the path of its archive.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let check = options.check.then(|| isolated(workspace, "single_node.py")).transpose()?;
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
    let (programs, folder) = match (&source.binaries, source.profile.as_str()) {
        (Some(given), _) => (given.clone(), "image-given".to_owned()),
        (None, profile) => {
            // An image of the tests' programs never takes the place of an image for users.
            let is_for_users = [programs::DIST, programs::RELEASE].contains(&profile);
            let folder = if is_for_users { "image".to_owned() } else { format!("image-{profile}") };
            (programs_for_users(workspace, profile)?, folder)
        }
    };
    prebuilt::refuse_in(&programs)?;
    let directory = workspace.target().join(folder);
    let scratch = directory.join("scratch");
    create_empty(&directory)?;
    progress("making the image");
    let made = run_last_stage(&workspace.root().join(DEPLOY), &programs, &scratch, &directory);
    let removed = fs::remove_dir_all(&scratch);
    made?;
    removed?;
    Ok(directory)
}

fn run_last_stage(deploy: &Path, programs: &Path, scratch: &Path, into: &Path) -> Result<()> {
    // This folder takes the place of the stage `build`.
    let stage = scratch.join("build");
    fs::create_dir_all(&stage)?;
    let mut lay_out = Command::new(deploy.join("image-files.sh"));
    must_succeed(lay_out.arg(programs).arg(stage.join("image")))?;
    let dockerfile = fs::read_to_string(deploy.join("Dockerfile"))?;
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

/// Why this machine cannot run the checks that start containers, if it cannot.
pub(crate) fn obstacle() -> Option<String> {
    let error = output_of(namespaces().arg("true")).err()?;
    Some(format!("the checks of containers need root, to make a network of their own: {error:#}"))
}

/// The command of a check that starts containers. It reaches no network of this machine, and all its
/// processes end with it.
pub(crate) fn isolated(workspace: &Workspace, script: &str) -> Result<Command> {
    if let Some(obstacle) = obstacle() {
        bail!(obstacle);
    }
    provide(&TO_RUN)?;
    let mut check = namespaces();
    check
        .args(["python3", "-u", "-B"])
        .arg(workspace.root().join(DEPLOY).join("checks").join(script));
    Ok(check)
}

fn namespaces() -> Command {
    let mut unshare = Command::new("setpriv");
    unshare.args([
        "--pdeathsig",
        "KILL",
        "unshare",
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
    ]);
    unshare
}
