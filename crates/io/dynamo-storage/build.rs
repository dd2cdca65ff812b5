//! Reports a missing RocksDB library in one clear sentence, because the linker would print pages of
//! errors. `cargo xtask setup` provides the library once per machine.

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if std::env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    let Some(directory) = std::env::var_os("ROCKSDB_LIB_DIR") else { return };
    let files = ["librocksdb.so", "librocksdb.a"];
    let files = files.map(|name| std::path::Path::new(&directory).join(name));
    match files.iter().find(|file| file.exists()) {
        Some(library) => println!("cargo::rerun-if-changed={}", library.display()),
        None => println!("cargo::error=there is no RocksDB here yet: run `cargo xtask setup`"),
    }
}
