//! The licences of the libraries that are linked into the programs, for packages and images.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, NodeDep, Package};
use fs_err as fs;

use crate::programs::{COMMAND, NODE};
use crate::workspace::Workspace;

/// Where the text lies, below `/usr`.
pub(crate) const FILE: &str = "share/doc/dynamo/third-party-licences";
/// What the names of such files contain, in capitals.
const NAMES: [&str; 5] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE"];
/// The ends of paths whose licences cover nothing that is linked. The first holds the GPL, which RocksDB offers
/// beside Apache 2.0.
const UNUSED: [&str; 5] = ["rocksdb/COPYING", "contrib", "examples", "programs", "tests"];
/// Crates that carry a library in C or C++ keep its licences at most this many folders down.
const DEPTH_MAX: usize = 4;

/// Writes [`FILE`] below `usr`.
pub(crate) fn write(workspace: &Workspace, usr: &Path) -> Result<()> {
    let platform = format!("--filter-platform={}-unknown-linux-gnu", std::env::consts::ARCH);
    let mut command = MetadataCommand::new();
    command.current_dir(workspace.root()).other_options([platform, "--locked".to_owned()]);
    let metadata = command.exec().context("cannot list the libraries")?;
    let mut text = "The programs contain these libraries:\n\n".to_owned();
    let mut users = BTreeMap::<String, Vec<String>>::new();
    for library in libraries(&metadata)? {
        let Package { name, version, authors, .. } = library;
        let licence = library.license.as_deref().unwrap_or("see its text");
        let authors = authors.iter().fold(String::new(), |all, author| format!("{all}, {author}"));
        writeln!(text, "{name} {version}: {licence}{authors}")?;
        let folder = library.manifest_path.parent().context("a manifest lies in a folder")?;
        for (path, licence) in texts(folder.as_std_path(), DEPTH_MAX)? {
            users.entry(licence).or_default().push(format!("{name}/{path}"));
        }
    }
    for (licence, files) in users {
        write!(text, "\n{}\n{}\n\n{licence}\n", "=".repeat(80), files.join("\n"))?;
    }
    let path = usr.join(FILE);
    fs::create_dir_all(path.parent().context("the file lies in a folder")?)?;
    Ok(fs::write(path, text)?)
}

/// The crates of others that the programs depend on. Cargo resolves the features of the whole workspace, so
/// a few of them may not be linked.
fn libraries(metadata: &Metadata) -> Result<Vec<&Package>> {
    let nodes = &metadata.resolve.as_ref().context("Cargo has resolved no dependencies")?.nodes;
    let is_program = |package: &&Package| [NODE.0, COMMAND.0].contains(&package.name.as_str());
    let mut open: Vec<_> = metadata.packages.iter().filter(is_program).map(|it| &it.id).collect();
    // A build script compiles the source of a crate such as `luau0-src` into the programs.
    let is_linked = |used: &&NodeDep| {
        let is_normal = used.dep_kinds.iter().any(|it| it.kind == DependencyKind::Normal);
        is_normal || used.name.ends_with("_src")
    };
    let mut found = BTreeSet::new();
    while let Some(id) = open.pop() {
        if found.insert(id) {
            let node = nodes.iter().find(|node| node.id == *id).context("a crate is unresolved")?;
            open.extend(node.deps.iter().filter(is_linked).map(|used| &used.pkg));
        }
    }
    Ok(metadata
        .packages
        .iter()
        .filter(|it| it.source.is_some() && found.contains(&it.id))
        .collect())
}

/// The licence files in a folder and below it, each with its path from there.
fn texts(folder: &Path, depth: usize) -> Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let is_named = |part: &str| name.to_uppercase().contains(part);
        if UNUSED.iter().any(|end| path.ends_with(end)) {
            continue;
        }
        if path.is_dir() && depth > 0 {
            let below = texts(&path, depth - 1)?.into_iter();
            found.extend(below.map(|(path, text)| (format!("{name}/{path}"), text)));
        } else if path.is_file() && NAMES.into_iter().any(is_named) {
            found.insert(name, String::from_utf8_lossy(&fs::read(path)?).trim().to_owned());
        }
    }
    Ok(found)
}
