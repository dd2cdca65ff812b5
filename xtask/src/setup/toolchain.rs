//! The programs and libraries that the build calls: Rust, a C++ compiler, libclang.

use std::env;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail, ensure};

use crate::console::progress;
use crate::workspace::{cargo_program, must_succeed, output_of};

/// Something outside Rust that a task needs.
pub(crate) struct Need {
    pub(crate) name: &'static str,
    pub(crate) why: &'static str,
    pub(crate) debian_package: &'static str,
    pub(crate) is_there: fn() -> bool,
}

/// The [`Need`] of a program on the path: its name, its Debian package, and why a task needs it.
macro_rules! program {
    ($name:literal, $debian_package:literal, $why:literal) => {
        $crate::setup::toolchain::Need {
            name: $name,
            why: $why,
            debian_package: $debian_package,
            is_there: || $crate::setup::toolchain::find_program($name).is_some(),
        }
    };
}
pub(crate) use program;

const NEEDS: [Need; 4] = [
    Need {
        name: "a C++ compiler",
        why: "to compile RocksDB",
        debian_package: "g++",
        is_there: cxx_compiler_is_there,
    },
    Need {
        name: "libclang",
        why: "to generate the bindings to RocksDB; LIBCLANG_PATH names an unusual place",
        debian_package: "libclang-dev",
        is_there: libclang_is_there,
    },
    program!(
        "setsid",
        "util-linux",
        "to start the nodes of a local cluster in sessions of their own"
    ),
    program!(
        "setpriv",
        "util-linux",
        "to start nodes that cannot outlive the check that started them"
    ),
];

/// Checks Rust's components, and provides everything else that the build needs. Cargo has checked
/// the compiler against the workspace's `rust-version` when it built this program.
pub(super) fn ensure() -> Result<()> {
    if env::consts::OS != "linux" {
        bail!(
            "nodes need Linux, so use a virtual machine or a container; the crates in crates/model \
             and crates/protocol need no setup: try `cargo xtask test -p dynamo-ring`"
        );
    }
    for (component, arguments) in [("rustfmt", ["fmt", "--version"]), ("clippy", ["clippy", "-V"])]
    {
        if output_of(Command::new(cargo_program()).args(arguments)).is_err() {
            bail!("{component} is missing; run `rustup component add {component}`");
        }
    }
    provide(&NEEDS)
}

/// Installs what is missing where that needs no question (root on Debian). Elsewhere it fails with the
/// command that installs it.
pub(crate) fn provide(needs: &[Need]) -> Result<()> {
    let missing = || Vec::from_iter(needs.iter().filter(|need| !(need.is_there)()));
    let mut needs = missing();
    if !needs.is_empty() && is_root() && find_program("apt-get").is_some() {
        install(&needs)?;
        needs = missing();
    }
    ensure!(needs.is_empty(), request(&needs));
    Ok(())
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

fn install(missing: &[&Need]) -> Result<()> {
    let packages = missing.iter().map(|need| need.debian_package);
    let mut install = Command::new("apt-get");
    install.args(["install", "--yes", "--no-install-recommends"]).args(packages);
    install.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    let names = Vec::from_iter(missing.iter().map(|need| need.name));
    progress(&format!("installing {}", names.join(", ")));
    if must_succeed(&mut install).is_ok() {
        return Ok(());
    }
    // A machine that has never fetched its package lists cannot find the package.
    must_succeed(Command::new("apt-get").arg("update").stdin(Stdio::null()))?;
    must_succeed(&mut install)
}

fn request(missing: &[&Need]) -> String {
    let reasons: Vec<String> =
        missing.iter().map(|need| format!("{} is missing ({})", need.name, need.why)).collect();
    let packages: Vec<&str> = missing.iter().map(|need| need.debian_package).collect();
    format!(
        "{}; on Debian or Ubuntu run `sudo apt-get install -y {}`, elsewhere install the same by \
         its own name",
        reasons.join("; "),
        packages.join(" ")
    )
}

fn cxx_compiler_is_there() -> bool {
    match env::var_os("CXX") {
        Some(chosen) => find_program(&chosen.to_string_lossy()).is_some(),
        None => ["c++", "g++", "clang++"].iter().any(|name| find_program(name).is_some()),
    }
}

fn libclang_is_there() -> bool {
    let chosen = env::var_os("LIBCLANG_PATH").map(PathBuf::from);
    let mut places: Vec<PathBuf> = chosen.into_iter().collect();
    let usual = ["/usr/lib", "/usr/lib64", "/usr/local/lib", "/opt/homebrew/opt/llvm/lib"];
    places.extend(usual.map(PathBuf::from));
    places.push(PathBuf::from(format!("/usr/lib/{}-linux-gnu", env::consts::ARCH)));
    places.extend(llvm_directories(Path::new("/usr/lib")));
    places.iter().any(|place| has_libclang(place))
}

/// `/usr/lib/llvm-14/lib` and its like, where Debian puts each version.
fn llvm_directories(beneath: &Path) -> Vec<PathBuf> {
    let Ok(entries) = beneath.read_dir() else { return Vec::new() };
    let names = entries.flatten().filter(|e| e.file_name().to_string_lossy().starts_with("llvm"));
    names.map(|entry| entry.path().join("lib")).collect()
}

/// Whether a place is, or holds, the shared library that bindgen loads.
fn has_libclang(place: &Path) -> bool {
    let is_libclang = |name: &str| {
        let rest = name.strip_prefix("libclang");
        rest.is_some_and(|rest| rest.starts_with(".so") || rest.starts_with(".dylib"))
            || name.strip_prefix("libclang-").is_some_and(|rest| {
                rest.starts_with(|c: char| c.is_ascii_digit()) && rest.contains(".so")
            })
    };
    if place.is_file() {
        return place.file_name().is_some_and(|name| is_libclang(&name.to_string_lossy()));
    }
    let Ok(entries) = place.read_dir() else { return false };
    entries.flatten().any(|entry| is_libclang(&entry.file_name().to_string_lossy()))
}

/// The file that a program's name stands for: a path as it is, a bare name by `PATH`.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    if name.contains('/') {
        return Some(PathBuf::from(name)).filter(|path| path.is_file());
    }
    let path = env::var_os("PATH")?;
    env::split_paths(&path).map(|directory| directory.join(name)).find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{NEEDS, has_libclang, llvm_directories, request};

    #[test]
    fn what_is_missing_is_named_with_the_exact_command() {
        let text = request(&[&NEEDS[1]]);
        assert!(
            text.contains(
                "libclang is missing (to generate the bindings to RocksDB; LIBCLANG_PATH"
            )
        );
        assert!(text.contains("`sudo apt-get install -y libclang-dev`"));
    }

    #[test]
    fn libclang_is_recognised_by_the_names_that_distributions_give_it() {
        let lib = tempfile::tempdir().unwrap();
        assert!(!has_libclang(lib.path()));
        fs::write(lib.path().join("libclang-cpp.so.14"), "").unwrap();
        fs::write(lib.path().join("libclangAST.a"), "").unwrap();
        assert!(!has_libclang(lib.path()), "clang's other libraries do not help bindgen");
        let versioned = lib.path().join("libclang-14.so.1");
        fs::write(&versioned, "").unwrap();
        assert!(has_libclang(lib.path()));
        assert!(has_libclang(&versioned), "LIBCLANG_PATH may name the file itself");
    }

    #[test]
    fn each_version_of_llvm_is_looked_into() {
        let usr = tempfile::tempdir().unwrap();
        fs::create_dir_all(usr.path().join("llvm-14/lib")).unwrap();
        fs::create_dir_all(usr.path().join("python3")).unwrap();
        assert_eq!(llvm_directories(usr.path()), [usr.path().join("llvm-14/lib")]);
    }
}
