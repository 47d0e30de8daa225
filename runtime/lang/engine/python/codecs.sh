#!/usr/bin/env bash
# Builds codecs.c with libbz2 and liblzma as a WebAssembly shared library, in ./modules. build.sh runs this script.
# It needs Debian's clang and wasi-libc, and Rust's linker.
set -euo pipefail
shopt -s extglob
recipe=$(cd "$(dirname "$0")" && pwd)
bzip2=$PWD/$1/bzip2-1.0.8 config=$PWD/$2 xz=$PWD/$2/xz/src

# Clang 14 only generates position-independent WebAssembly for the Emscripten target, whose ABI is otherwise the same here.
mkdir -p objects
(cd objects && clang -c -Os -fPIC -fvisibility=hidden --target=wasm32-unknown-emscripten -U__EMSCRIPTEN__ -D__wasi__ \
	-nostdlibinc -isystem /usr/include/wasm32-wasi -DNDEBUG -DBZ_NO_STDIO -DHAVE_CONFIG_H \
	-I"$bzip2" -I"$config" -I"$xz"/common -I"$xz"/liblzma/{api,common,check,lz,lzma,rangecoder,delta,simple} \
	"$recipe/codecs.c" "$bzip2"/{blocksort,bzlib,compress,crctable,decompress,huffman,randtable}.c \
	"$xz"/liblzma/*/!(*_mt|*tablegen|*_gen|*_small|hardware_*|outqueue).c)

"$(rustc --print sysroot)"/lib/rustlib/*/bin/rust-lld -flavor wasm -shared --experimental-pic --unresolved-symbols=import-dynamic -Bsymbolic \
	--no-export-dynamic --export=PyInit__perigee_codecs --gc-sections --strip-all objects/*.o -o modules/_perigee_codecs.cpython-314-wasm32-wasi.so
