//! Links the allocator's settings into the binary.

fn main() {
    // Link an object, not a library: the linker would skip a library, because jemalloc has a weak symbol of the same name.
    let source = "malloc_conf.c";
    for object in cc::Build::new().file(source).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
    println!("cargo::rerun-if-changed={source}");
}
