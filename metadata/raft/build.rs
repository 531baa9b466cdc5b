//! Compiles `src/rocksdb_compat.c`, which lets the rocksdb crate link with RocksDB 7.8.

fn main() {
    println!("cargo::rerun-if-changed=src/rocksdb_compat.c");
    // Link the whole archive: its only caller, the rocksdb crate, comes later on the linker's
    // command line, so GNU ld would otherwise skip it.
    cc::Build::new()
        .file("src/rocksdb_compat.c")
        // C23, by the name that Debian 12's compiler knows too.
        .std("c2x")
        .link_lib_modifier("+whole-archive")
        .compile("rocksdb_compat");
}
