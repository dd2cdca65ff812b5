//! conda-forge's shared librocksdb, which installs in seconds.
//!
//! A program must find it without a variable, and also conda-forge's libstdc++, which is newer than
//! most systems'. The linker records a library's soname in the program, and the loader takes a soname
//! with a slash as a path. So the linker gets copies whose sonames are the paths of the originals:
//!
//! ```text
//! ~/.cache/dynamo/conda-rocksdb-11.8.1-BUILD/
//!     packages/     what micromamba installs, and programs load
//!     lib/          the two copies for the linker
//!     location      the path that their sonames begin with
//! ```

use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use fs_err as fs;

use super::ROCKSDB;
use super::toolchain::find_program;
use crate::conda;
use crate::console::progress;
use crate::programs::{COMMAND, NODE};
use crate::shared_cache::{self, make_once};
use crate::workspace::{must_succeed, output_of};

/// The build for Linux on x86-64 whose options docs/internals/dependencies.md compares with ours.
const BUILD: &str = "h5280e37_1_default";
const PATCHELF: &str = "patchelf=0.19.2";
const LIBRARIES: [&str; 2] = ["librocksdb.so", "libstdc++.so"];

/// Installs the library unless it is there, and returns its directory. Returns `None` if that needs
/// micromamba and the machine has none, or if the build is not for this machine.
pub(super) fn ensure() -> Result<Option<PathBuf>> {
    let directory = directory()?;
    if let Some(micromamba) = find_program("micromamba")
        && (OS, ARCH) == ("linux", "x86_64")
    {
        make_once(&directory, is_complete, |fresh| install(&micromamba, fresh, &directory))?;
    }
    Ok(is_complete(&directory).then_some(directory))
}

pub(super) fn is_installed() -> Result<bool> {
    Ok(is_complete(&directory()?))
}

fn directory() -> Result<PathBuf> {
    shared_cache::path(&format!("conda-rocksdb-{ROCKSDB}-{BUILD}"))
}

/// A cache that has moved is incomplete, because the sonames lead to its old place.
pub(super) fn is_complete(directory: &Path) -> bool {
    let has = |folder: &str| LIBRARIES.iter().all(|it| directory.join(folder).join(it).is_file());
    let location = fs::read_to_string(directory.join("location"));
    has("lib") && has("packages/lib") && location.is_ok_and(|it| Path::new(&it) == directory)
}

/// Fills `fresh`, which then becomes `directory`.
fn install(micromamba: &Path, fresh: &Path, directory: &Path) -> Result<()> {
    progress(&format!(
        "taking RocksDB {ROCKSDB} from conda-forge; programs that link it run on this machine only"
    ));
    let packages = fresh.join("packages");
    conda::install(micromamba, &[&format!("rocksdb={ROCKSDB}={BUILD}"), PATCHELF], &packages)?;
    let originals = directory.join("packages/lib");
    fs::create_dir(fresh.join("lib"))?;
    for name in LIBRARIES {
        let mut patchelf = Command::new(packages.join("bin/patchelf"));
        patchelf.arg("--set-soname").arg(originals.join(name));
        // GNU ld also reads the libraries that a library needs.
        patchelf.arg("--set-rpath").arg(&originals);
        patchelf.arg("--output").arg(fresh.join("lib").join(name));
        must_succeed(patchelf.arg(packages.join("lib").join(name)))?;
    }
    Ok(fs::write(fresh.join("location"), directory.as_os_str().as_encoded_bytes())?)
}

/// Fails if one of the two programs in a directory loads a library that other machines lack.
pub(crate) fn refuse_in(programs: &Path) -> Result<()> {
    for (_, name) in [NODE, COMMAND] {
        let program = programs.join(name);
        let (section, _) = output_of(Command::new("readelf").arg("--dynamic").arg(&program))?;
        let local = local_libraries(&section).join(" and ");
        ensure!(
            local.is_empty(),
            "cannot pack {}: it loads {local}, which other machines lack; run `cargo xtask setup \
             --archive`, and build it again",
            program.display()
        );
    }
    Ok(())
}

/// The libraries in readelf's dynamic section that are RocksDB, or are named by a path.
pub(super) fn local_libraries(section: &str) -> Vec<&str> {
    let needed = section.lines().filter(|line| line.contains("(NEEDED)"));
    let names = needed.filter_map(|line| line.split_once('[')?.1.strip_suffix(']'));
    names.filter(|name| name.contains('/') || name.starts_with("librocksdb")).collect()
}
