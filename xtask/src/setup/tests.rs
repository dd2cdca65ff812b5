//! Which RocksDB a task gets, and how Cargo learns of it.

use std::fs;
use std::path::PathBuf;

use anyhow::bail;

use super::Library::{Shared, Static};
use super::compile::LIBROCKSDB_SYS;
use super::link::select;
use super::{ROCKSDB, choose, prebuilt};

#[test]
fn versions_are_those_of_the_lock_file() {
    let lock = include_str!("../../../Cargo.lock");
    let entry = format!("name = \"librocksdb-sys\"\nversion = \"{LIBROCKSDB_SYS}+{ROCKSDB}\"");
    assert!(lock.contains(&entry), "Cargo.lock has no {entry}: set the constants of the setup");
}

#[test]
fn the_shared_library_is_taken_only_if_it_installs_and_the_archive_is_not_preferred() {
    let archive = || Ok(PathBuf::from("archive"));
    let shared = choose(false, || Ok(Some("conda".into())), || panic!("compiled in vain"));
    assert_eq!(shared.unwrap(), Shared("conda".into()));
    for chosen in [
        choose(true, || panic!("installed in vain"), archive),
        choose(false, || Ok(None), archive),
        choose(false, || bail!("no network"), archive),
    ] {
        assert_eq!(chosen.unwrap(), Static("archive".into()));
    }
}

#[test]
fn a_change_of_the_library_changes_the_link_and_the_variable_that_the_binding_watches() {
    let clone = tempfile::tempdir().unwrap();
    let target = clone.path().join("target");
    let (shared, archive) = (Shared("conda".into()), Static("archive".into()));
    for (library, replaces, name) in [
        (&shared, false, "conda"),
        (&archive, true, "archive"),
        (&archive, false, "archive"),
        (&shared, true, "conda"),
    ] {
        assert_eq!(select(library, &target).unwrap(), replaces);
        assert_eq!(fs::read_link(target.join("rocksdb")).unwrap(), PathBuf::from(name));
        let settings = fs::read_to_string(target.join("rocksdb.toml")).unwrap();
        assert_eq!(settings.contains("ROCKSDB_STATIC"), name == "archive");
        assert_eq!(target.read_dir().unwrap().count(), 2, "no temporary file stays");
    }
}

#[test]
fn a_directory_in_the_place_of_the_link_is_not_removed() {
    let target = tempfile::tempdir().unwrap();
    fs::create_dir(target.path().join("rocksdb")).unwrap();
    let error = select(&Static("archive".into()), target.path()).unwrap_err();
    assert!(error.to_string().contains("remove it"), "{error}");
}

#[test]
fn a_shared_library_that_has_moved_or_lost_a_file_is_installed_again() {
    let cache = tempfile::tempdir().unwrap();
    let (directory, moved) = (cache.path().join("here"), cache.path().join("there"));
    for folder in ["lib", "packages/lib"].map(|folder| directory.join(folder)) {
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("librocksdb.so"), "").unwrap();
        fs::write(folder.join("libstdc++.so"), "").unwrap();
    }
    fs::write(directory.join("location"), directory.to_str().unwrap()).unwrap();
    assert!(prebuilt::is_complete(&directory));
    fs::rename(&directory, &moved).unwrap();
    assert!(!prebuilt::is_complete(&moved));
    fs::rename(&moved, &directory).unwrap();
    fs::remove_file(directory.join("packages/lib/librocksdb.so")).unwrap();
    assert!(!prebuilt::is_complete(&directory));
}

#[test]
fn a_package_may_load_only_the_libraries_of_the_system() {
    let section = "0x1 (NEEDED) Shared library: [/cache/libstdc++.so]\n\
                   0x1 (NEEDED) Shared library: [librocksdb.so.11]\n\
                   0x1 (NEEDED) Shared library: [libc.so.6]\n\
                   0x1d (RUNPATH) Library runpath: [/usr/lib]";
    assert_eq!(prebuilt::local_libraries(section), ["/cache/libstdc++.so", "librocksdb.so.11"]);
}
