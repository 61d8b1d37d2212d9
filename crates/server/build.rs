//! Links the allocator's settings into the binary.

fn main() {
    // Link `malloc_conf.c` as an object file. From a static library the linker would not take it,
    // because jemalloc already defines the same symbol weakly.
    let source = "malloc_conf.c";
    for object in cc::Build::new().file(source).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
    println!("cargo::rerun-if-changed={source}");
}
