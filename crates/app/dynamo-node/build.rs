//! Tells the program whether its RocksDB needs SSE4.2 and PCLMULQDQ. `cargo xtask setup` puts that
//! into the name of the archive's directory.

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    println!("cargo::rustc-check-cfg=cfg(rocksdb_sse42)");
    let directory =
        std::env::var_os("ROCKSDB_LIB_DIR").and_then(|link| std::fs::canonicalize(link).ok());
    let archive = directory.as_deref().and_then(std::path::Path::parent);
    if archive.is_some_and(|archive| archive.to_string_lossy().ends_with("-sse42")) {
        println!("cargo::rustc-cfg=rocksdb_sse42");
    }
}
