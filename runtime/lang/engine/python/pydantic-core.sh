#!/usr/bin/env bash
# Builds the native module of pydantic-core as a WebAssembly shared library, in ./modules. build.sh runs this script.
# It needs Rust 1.95 with the rust-src component.
set -euo pipefail
source=$1 work=$PWD

cat >pyo3.txt <<END
implementation=CPython
version=3.14
shared=true
pointer_width=32
suppress_build_script_link_lines=true
END
export PYO3_CONFIG_FILE=$work/pyo3.txt PYO3_BUILD_EXTENSION_MODULE=1
export CARGO_PROFILE_RELEASE_{LTO=off,OPT_LEVEL=s,PANIC=abort,CODEGEN_UNITS=2}

# Rust's standard library is rebuilt because the distributed one is not position-independent.
sysroot=$(rustc --print sysroot)
export RUSTC_BOOTSTRAP=1 RUSTFLAGS="-C relocation-model=pic -C link-self-contained=no -Z default-visibility=hidden
	--remap-path-prefix=$(echo "${CARGO_HOME:-$HOME/.cargo}"/registry/src)=crates --remap-path-prefix=$sysroot=rust --remap-path-prefix=$work=."
RUSTFLAGS=${RUSTFLAGS//[$'\n\t']/ }
(cd "$source" && cargo rustc --locked --lib --crate-type staticlib --release -Zbuild-std=std,panic_abort --target wasm32-wasip1)

"$sysroot"/lib/rustlib/*/bin/rust-lld -flavor wasm -shared --experimental-pic --unresolved-symbols=import-dynamic -Bsymbolic \
	--no-export-dynamic --export=PyInit__pydantic_core --gc-sections --strip-all \
	"$source/target/wasm32-wasip1/release/lib_pydantic_core.a" -o modules/_pydantic_core.cpython-314-wasm32-wasi.so
