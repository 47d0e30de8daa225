#!/usr/bin/env bash
# Builds the Python engine as python.wasm.zst in the current directory. `make new-python-engine` runs this script.
#
# The result differs between runs, because componentize-py snapshots a running interpreter. To release it, copy it to
# runtime/lang/engine, and update the constants in python.go and NOTICES.
set -euo pipefail
recipe=$(cd "$(dirname "$0")" && pwd)
componentize=componentize-py==0.25.1
pydantic=pydantic_core-2.50.5 bzip2=bzip2-sys-0.1.13+1.0.8 xz=liblzma-sys-0.4.11

# download DIRECTORY SHA256 URL unpacks a source archive.
download() {
	[ -d "$1" ] && return
	curl -fsSL -o "$1.tar.gz" "$3"
	echo "$2  $1.tar.gz" | sha256sum --check --quiet
	tar xf "$1.tar.gz"
}
download $pydantic 1e740886083ff95530d694e6a3f09ed914bcf92a496d16acd307c6c3484fc36d \
	https://files.pythonhosted.org/packages/fb/63/0ceb815a7762576027ce388544c573d440574f95afb1302a2496b96db548/$pydantic.tar.gz
download $bzip2 225bff33b2141874fe80d71e07d6eec4f85c5c216453dd96388240f96e1acc14 https://static.crates.io/crates/bzip2-sys/${bzip2#*-sys-}/download
download $xz ea5e526acedfc1ec9b7172b6705bc9d6434e1f1b51e9708e6cd6f3370f344342 https://static.crates.io/crates/liblzma-sys/${xz#*-sys-}/download

mkdir -p modules wit
[ modules/_perigee_codecs.*.so -nt "$recipe/codecs.c" ] || "$recipe/codecs.sh" $bzip2 $xz
[ modules/_pydantic_core.*.so -nt $pydantic.tar.gz ] || "$recipe/pydantic-core.sh" $pydantic

# componentize-py bundles every package of its environment, so it gets an empty one.
python3 -m venv --without-pip empty
[ -d $componentize ] || python3 -m pip install -q --no-deps --target $componentize $componentize
cp "$recipe/../../../../examples/wit/http.wit" "$recipe/engine.wit" wit
cp "$recipe"/*.py modules
VIRTUAL_ENV=$PWD/empty PYTHONPATH=$componentize empty/bin/python -c 'import componentize_py; componentize_py.script()' \
	-q -d wit -w program componentize -p modules boot -o python.wasm
zstd -q -f -19 python.wasm -o python.wasm.zst
