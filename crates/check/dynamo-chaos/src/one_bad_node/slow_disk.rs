//! Delays the syncs of an unmodified `dynamo-node` by preloading a small C library.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use fs_err::File;

use crate::cluster::NodeProgram;

pub(super) struct SlowDisk {
    library: PathBuf,
    control: File,
}

impl SlowDisk {
    /// Compiles the library into a directory. The initial delay is zero.
    pub(super) fn build(directory: &Path) -> Result<Self> {
        let (source, library) = (directory.join("slow_disk.c"), directory.join("slow_disk.so"));
        fs_err::write(&source, include_str!("slow_disk.c"))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
        let output = compiler.output().context("cannot run `cc`; install a C compiler")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cannot compile {}: {errors}", source.display());
        Ok(Self { library, control: File::create(directory.join("sync-delay"))? })
    }

    pub(super) fn attach(&self, mut program: NodeProgram) -> NodeProgram {
        program.environment.extend([
            ("LD_PRELOAD".into(), self.library.clone().into()),
            ("SYNC_DELAY_FILE".into(), self.control.path().into()),
        ]);
        program
    }

    /// Also applies to syncs that are already waiting.
    pub(super) fn set_delay(&self, milliseconds: u64) -> Result<()> {
        Ok(self.control.set_len(milliseconds)?)
    }
}
