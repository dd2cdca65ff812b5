//! Compiles librocksdb by Cargo, through a crate that does nothing but depend on the binding.
//!
//! The first try compiles [`large_units`]. Should a compiler refuse them, the binding compiles its
//! sources one by one, as it does by itself: the same library in five times the time.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use cargo_metadata::MetadataCommand;
use fs_err as fs;

use super::large_units;
use crate::clock;
use crate::console::progress;
use crate::workspace::{cargo_command, cargo_program, must_succeed};

/// The binding, exactly: its version is the one in Cargo.lock, so that headers and archive agree.
pub(super) const LIBROCKSDB_SYS: &str = "0.19.0";
/// What the binding's build script makes.
pub(super) const LIBRARY: &str = "librocksdb.a";

/// Memory that one compiler takes for a large unit, with some room.
const BYTES_PER_COMPILER: u64 = 2_500_000_000;

/// Variables that would change what is compiled, or where.
const MISLEADING: [&str; 9] = [
    "ROCKSDB_LIB_DIR",
    "ROCKSDB_STATIC",
    "ROCKSDB_COMPILE",
    "RUSTFLAGS",
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_BUILD_RUSTFLAGS",
    "CARGO_BUILD_TARGET",
    "CARGO_BUILD_TARGET_DIR",
    "CARGO_PROFILE_RELEASE_LTO",
];

/// Compiles librocksdb in a new directory, and returns the library.
pub(super) fn compile(directory: &Path, cxx_flags: &str) -> Result<PathBuf> {
    let build = Build { directory, cxx_flags };
    let released = format!("version = \"={LIBROCKSDB_SYS}\"");
    build.write_crate(&released)?;
    build.in_large_units().or_else(|error| {
        progress(&format!(
            "large units do not compile here ({error:#}); compiling the sources of RocksDB one by \
             one, which takes about 20 minutes on two processors"
        ));
        build.write_crate(&released)?;
        build.run(None)
    })
}

/// The crate that is built.
struct Build<'a> {
    directory: &'a Path,
    cxx_flags: &'a str,
}

impl Build<'_> {
    fn target(&self) -> PathBuf {
        self.directory.join("target")
    }

    /// Writes the crate; `source` says where its one dependency comes from.
    fn write_crate(&self, source: &str) -> Result<()> {
        let manifest = format!(
            r#"# Written by `cargo xtask setup`: compiles librocksdb once for every clone on this machine.
[package]
name = "rocksdb-archive"
version = "0.0.0"
edition = "2024"
publish = false

[dependencies]
librocksdb-sys = {{ {source}, default-features = false, features = ["bindgen-runtime", "lz4", "static"] }}

[profile.release]
opt-level = 2

[workspace]
"#
        );
        fs::create_dir_all(self.directory.join("src"))?;
        fs::write(self.directory.join("Cargo.toml"), manifest)?;
        Ok(fs::write(self.directory.join("src/lib.rs"), "")?)
    }

    fn in_large_units(&self) -> Result<PathBuf> {
        large_units::prepare(&self.binding()?, &self.directory.join("binding"))?;
        self.write_crate("path = \"binding\"")?;
        self.run(Some(large_units::UNITS))
    }

    /// Where Cargo keeps the binding's sources, fetched if they are not there.
    fn binding(&self) -> Result<PathBuf> {
        let mut command = MetadataCommand::new();
        command.cargo_path(cargo_program()).manifest_path(self.directory.join("Cargo.toml"));
        let metadata = command.exec().context("cannot fetch librocksdb-sys")?;
        let package = metadata.packages.iter().find(|package| *package.name == "librocksdb-sys");
        let manifest = &package.context("Cargo does not know librocksdb-sys")?.manifest_path;
        Ok(manifest.parent().context("a manifest stands in a directory")?.into())
    }

    /// Runs Cargo and returns the library that the binding's build script made. With a number
    /// of large units it says how many of them are done.
    fn run(&self, units: Option<usize>) -> Result<PathBuf> {
        let (mut cargo, messages) = (self.cargo(), self.directory.join("messages.json"));
        cargo.stdout(fs::File::create(&messages)?.into_file());
        thread::scope(|scope| {
            let (build, mut shown) = (scope.spawn(|| must_succeed(&mut cargo)), 0);
            while let Some(units) = units.filter(|_| !build.is_finished()) {
                let done = units_done(&self.target());
                if done > shown {
                    progress(&format!("RocksDB: {done} of {units}"));
                    shown = done;
                }
                clock::pause();
            }
            build.join().expect("running a program does not panic")
        })
        .with_context(|| format!("cannot build in {}", self.directory.display()))?;
        let made = fs::read_to_string(messages)?.lines().find_map(out_directory);
        let made = made.context("Cargo did not say where librocksdb-sys was built")?.join(LIBRARY);
        ensure!(made.is_file(), "librocksdb-sys built no {}", made.display());
        Ok(made)
    }

    fn cargo(&self) -> Command {
        let mut cargo = cargo_command();
        cargo.args(["build", "--release", "--message-format=json-render-diagnostics"]);
        cargo.args(["--jobs", &jobs().to_string()]);
        cargo.current_dir(self.directory).stdin(Stdio::null());
        for name in MISLEADING {
            cargo.env_remove(name);
        }
        cargo.env("CARGO_TARGET_DIR", self.target());
        // Without processor flags, those of the environment apply.
        let inherited = env::var("CXXFLAGS").ok().filter(|_| self.cxx_flags.is_empty());
        let flags = inherited.as_deref().unwrap_or(self.cxx_flags);
        cargo.env("CXXFLAGS", format!("{flags} {}", large_units::CXX_FLAG));
        cargo
    }
}

/// As many compilers as there are processors and room in memory for.
fn jobs() -> u64 {
    let processors = thread::available_parallelism().map_or(1, usize::from) as u64;
    let memory = fs::read_to_string("/proc/meminfo").ok();
    let room = memory.as_deref().and_then(available_bytes).map(|free| free / BYTES_PER_COMPILER);
    processors.min(room.unwrap_or(processors)).max(1)
}

/// What `/proc/meminfo` says that programs can still take.
fn available_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

/// How many large units have been compiled below this target directory.
fn units_done(target: &Path) -> usize {
    let Ok(builds) = target.join("release/build").read_dir() else { return 0 };
    let outputs = builds.flatten().filter_map(|build| build.path().join("out").read_dir().ok());
    let names = outputs.flatten().flatten().map(|file| file.file_name().display().to_string());
    names.filter(|name| name.contains(large_units::UNIT_PREFIX) && name.ends_with(".o")).count()
}

/// Where the binding's build script wrote, if this message of Cargo says so.
fn out_directory(message: &str) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let is_binding = message["package_id"].as_str()?.contains("librocksdb-sys");
    let is_build_script = message["reason"] == "build-script-executed";
    message["out_dir"].as_str().filter(|_| is_binding && is_build_script).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::{available_bytes, jobs, out_directory, units_done};

    #[test]
    fn the_library_is_where_the_build_script_of_the_binding_says() {
        let message = r#"{"reason":"build-script-executed",
            "package_id":"registry+https://example.org#librocksdb-sys@0.19.0","out_dir":"/b/out"}"#;
        assert_eq!(out_directory(message), Some(PathBuf::from("/b/out")));
        assert_eq!(out_directory(&message.replace("librocksdb-sys", "lz4-sys")), None);
        assert_eq!(out_directory(&message.replace("build-script-executed", "x")), None);
        assert_eq!(out_directory("   Compiling"), None);
    }

    #[test]
    fn compilers_side_by_side_fit_into_memory() {
        let meminfo = "MemTotal: 9 kB\nMemAvailable:   20971520 kB\nBuffers: 1 kB\n";
        assert_eq!(available_bytes(meminfo), Some(20 << 30));
        assert_eq!(available_bytes("MemTotal: 9 kB\n"), None);
        assert!(jobs() >= 1);
    }

    #[test]
    fn finished_units_are_counted_and_nothing_else() {
        let target = tempfile::tempdir().unwrap();
        assert_eq!(units_done(target.path()), 0);
        let out = target.path().join("release/build/librocksdb-sys-1/out");
        fs::create_dir_all(&out).unwrap();
        for name in ["1-large-unit-01.o", "1-large-unit-02.o", "1-build_version.o", "bindings.rs"] {
            fs::write(out.join(name), "").unwrap();
        }
        assert_eq!(units_done(target.path()), 2);
    }
}
