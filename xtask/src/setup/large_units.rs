//! RocksDB's sources, joined into a few large units.
//!
//! RocksDB has some 340 source files, and the compiler spends most of its time on the headers that
//! all of them include. Six generated files that `#include` the sources compile in a fifth of
//! that time. Everything else (flags, definitions, lz4) stays with the binding's own build script: it
//! reads the list of sources from a file of its package, so a copy of the package with another list
//! is all that it takes.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use fs_err::os::unix::fs::symlink;

/// More units compile side by side and take less memory each; fewer read the headers less often.
/// At six, each compiler needs 2 GB.
pub(super) const UNITS: usize = 6;
/// The start of the units' names, and of the names of their object files.
pub(super) const UNIT_PREFIX: &str = "large-unit-";

/// GCC 16 guesses the targets of virtual calls, and calls them directly. The linker would then need functions of
/// the features that are [left out](LEFT_OUT).
pub(super) const CXX_FLAG: &str = "-fno-devirtualize-speculatively";

/// The binding's list of sources, one a line, relative to [`SOURCES`].
const LIST: &str = "rocksdb_lib_sources.txt";
/// The binding's folder of RocksDB's own tree.
const SOURCES: &str = "rocksdb";
/// Name prefixes of the sources that are not compiled. The binding has its own copy of the first.
/// The others are features that Dynamo never calls, an eighth of RocksDB. If the linker misses a
/// function of one, remove its line here and the archive from `~/.cache/dynamo`.
const LEFT_OUT: [&str; 17] = [
    "util/build_version.cc",
    "db/experimental.cc",
    "table/sst_file_dumper.cc",
    "test_util/transaction_",
    "tools/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cache_dump_",
    "utilities/cassandra/",
    "utilities/fault_injection_",
    "utilities/persistent_cache/",
    "utilities/simulator_cache/",
    "utilities/transactions/lock/",
    "utilities/transactions/optimistic_",
    "utilities/transactions/pessimistic_",
    "utilities/transactions/transaction_",
    "utilities/transactions/write_",
];

/// Makes `copy` the binding's package `original` with large units. Folders are linked, not copied.
pub(super) fn prepare(original: &Path, copy: &Path) -> Result<()> {
    fs::create_dir_all(copy.join(SOURCES))?;
    mirror(original, copy)?;
    mirror(&original.join(SOURCES), &copy.join(SOURCES))?;

    let list = fs::read_to_string(original.join(LIST))?;
    let mut sources = Vec::new();
    let is_needed = |name: &&str| !LEFT_OUT.iter().any(|start| name.starts_with(start));
    for name in list.split_whitespace().filter(is_needed) {
        let file = original.join(SOURCES).join(name);
        let bytes = fs::metadata(&file)
            .with_context(|| format!("{LIST} names {}, which is not there", file.display()))?
            .len();
        sources.push((name, bytes));
    }
    let units = divided(&sources, UNITS);
    ensure!(units.len() == UNITS, "{LIST} names too few sources: {}", sources.len());

    let mut names = String::new();
    for (number, unit) in (1..).zip(units) {
        let name = format!("{UNIT_PREFIX}{number:02}.cc");
        let text: String = unit.iter().map(|source| format!("#include \"{source}\"\n")).collect();
        fs::write(copy.join(SOURCES).join(&name), text)?;
        names.push_str(&name);
        names.push('\n');
    }
    Ok(fs::write(copy.join(LIST), names)?)
}

/// Links the folders of a directory into another one and copies its files. Existing ones stay.
fn mirror(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (original, copy) = (entry.path(), to.join(entry.file_name()));
        if copy.exists() {
            continue;
        }
        if original.is_dir() {
            symlink(&original, &copy)?;
        } else {
            fs::copy(&original, &copy)?;
        }
    }
    Ok(())
}

/// Cuts a list of sources with their sizes into at most `count` runs of about equal size. The order
/// stays: neighbours come from one folder, include the same headers, and do not define a name twice.
fn divided<'a>(sources: &[(&'a str, u64)], count: usize) -> Vec<Vec<&'a str>> {
    let count = count as u64;
    let total: u64 = sources.iter().map(|(_, bytes)| bytes).sum::<u64>().max(1);
    let mut units: Vec<(u64, Vec<&str>)> = Vec::new();
    let mut before = 0;
    for (name, bytes) in sources {
        // The unit in which the middle of this source lies.
        let unit = (before + bytes / 2) * count / total;
        before += bytes;
        match units.last_mut() {
            Some((last, names)) if *last == unit => names.push(name),
            _ => units.push((unit, vec![name])),
        }
    }
    units.into_iter().map(|(_, names)| names).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{LIST, SOURCES, UNITS, divided, prepare};

    #[test]
    fn units_have_about_equal_size_and_keep_the_order() {
        let sources = [("a", 10), ("b", 10), ("c", 20), ("d", 5), ("e", 15)];
        assert_eq!(divided(&sources, 3), [vec!["a", "b"], vec!["c"], vec!["d", "e"]]);
        assert_eq!(divided(&sources, 1), [vec!["a", "b", "c", "d", "e"]]);
        assert!(divided(&[], 3).is_empty());
    }

    #[test]
    fn the_copy_compiles_every_needed_source_once_and_leaves_the_original_alone() {
        let home = tempfile::tempdir().unwrap();
        let (original, copy) = (home.path().join("original"), home.path().join("copy"));
        fs::create_dir_all(original.join(SOURCES).join("db")).unwrap();
        let names: Vec<String> = (0..UNITS * 3).map(|number| format!("db/{number}.cc")).collect();
        for name in &names {
            fs::write(original.join(SOURCES).join(name), "int same_size;").unwrap();
        }
        let list = format!("{}\nutil/build_version.cc\ntools/dump.cc\n", names.join("\n"));
        fs::write(original.join(LIST), &list).unwrap();
        fs::write(original.join("build.rs"), "fn main() {}").unwrap();

        prepare(&original, &copy).unwrap();

        let units = fs::read_to_string(copy.join(LIST)).unwrap();
        assert_eq!(units.lines().count(), UNITS);
        let included: String = units
            .lines()
            .map(|unit| fs::read_to_string(copy.join(SOURCES).join(unit)).unwrap())
            .collect();
        let expected: String = names.iter().map(|name| format!("#include \"{name}\"\n")).collect();
        assert_eq!(included, expected);
        assert!(copy.join(SOURCES).join("db/0.cc").is_file() && copy.join("build.rs").is_file());
        assert_eq!(fs::read_to_string(original.join(LIST)).unwrap(), list);
    }

    #[test]
    fn a_source_that_is_not_there_is_named() {
        let home = tempfile::tempdir().unwrap();
        let original = home.path().join("original");
        fs::create_dir_all(original.join(SOURCES)).unwrap();
        fs::write(original.join(LIST), "db/gone.cc\n").unwrap();
        let error = prepare(&original, &home.path().join("copy")).unwrap_err().to_string();
        assert!(error.contains("db/gone.cc"), "{error}");
    }
}
