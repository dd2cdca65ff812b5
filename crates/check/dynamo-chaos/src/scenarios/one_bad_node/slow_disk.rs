//! Delays the syncs of an unmodified `dynamo-node` by preloading a small C library.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use dynamo_testbed::process::output_of;
use fs_err::OpenOptions;

use crate::cluster::NodeProgram;

/// The length of this file is the delay in milliseconds.
const CONTROL: &str = "sync-delay";

/// Compiles the library into a directory, and lets a program load it. The initial delay is zero.
pub(super) fn attach(mut program: NodeProgram, directory: &Path) -> Result<NodeProgram> {
    let (source, library) = (directory.join("slow_disk.c"), directory.join("slow_disk.so"));
    fs_err::write(&source, include_str!("slow_disk.c"))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
    output_of(&mut compiler).context("the slow disk needs a C compiler")?;
    set_delay(directory, 0)?;
    program.environment.extend([
        ("LD_PRELOAD".into(), library.into()),
        ("SYNC_DELAY_FILE".into(), directory.join(CONTROL).into()),
    ]);
    Ok(program)
}

/// Also applies to syncs that are already waiting.
pub(super) fn set_delay(directory: &Path, milliseconds: u64) -> Result<()> {
    let control = OpenOptions::new().create(true).append(true).open(directory.join(CONTROL))?;
    Ok(control.set_len(milliseconds)?)
}
