//! Compiles jemalloc's options into the binary. jemalloc reads them from a global variable, which
//! Rust cannot define without unsafe code. Its build would also take them from the environment, but
//! `cargo install --git` ignores a repository's configuration.

fn main() {
    println!("cargo:rerun-if-changed=malloc_conf.c");
    // The linker would skip the archive, because jemalloc has a weak definition of the variable.
    cc::Build::new()
        .file("malloc_conf.c")
        .link_lib_modifier("+whole-archive")
        .compile("malloc_conf");
}
