#!/usr/bin/env bash
# Usage: run.sh BINARY QEMU [LANGUAGE...]
#
# Runs two nodes and the command line of an arm64 BINARY under QEMU's user-mode emulator. Each language's function is
# pinned to wdc and called through fra, so every request is forwarded.
#
# Perigee compiles guests by running its own binary, so the kernel must know the emulator. Since Linux 6.7, a user
# namespace can have its own binfmt_misc for that, which leaves the rest of the machine alone.
set -euo pipefail

here=$(dirname "$(realpath "$0")")
root=$here/../../..
cache=${XDG_CACHE_HOME:-$HOME/.cache}/perigee-arm64

main() {
	local languages=("${@:3}")
	[ $# -gt 2 ] || languages=(c rust go typescript python)
	for tool in curl ip unshare; do
		type -P $tool >/dev/null || fail "$0 needs $tool"
	done

	work=$(mktemp -d)
	trap 'rm -r "$work"' EXIT
	mkdir -p "$work/bin" "$cache/perigee/code"
	install "$1" "$work/bin/perigee"
	install "$2" "$work/bin/qemu"
	for language in "${languages[@]}"; do
		(build "$language")
	done

	unshare --map-root-user --mount --net --pid --fork --kill-child --mount-proc \
		env -i PATH="$work/bin:$PATH" HOME="$work/home" XDG_CACHE_HOME="$cache" work="$work" \
		bash "$0" --in-namespaces "${languages[@]}"
}

# build LANGUAGE creates a project. It runs outside the namespaces, because Cargo needs the network.
build() {
	cp -r "$here/testdata/$1" "$work"
	cd "$work/$1"
	case $1 in
	c) clang --target=wasm32-wasi -O2 -s -o app.wasm app.c ;;
	go) GOOS=wasip1 GOARCH=wasm go build -C "$root/examples/hello" -trimpath -buildvcs=false -buildmode=c-shared -o "$PWD/app.wasm" ;;
	rust)
		cargo build -q --release --target wasm32-wasip2 --manifest-path "$root/examples/rust/Cargo.toml" --target-dir "$cache/cargo"
		cp "$cache/cargo/wasm32-wasip2/release/shop.wasm" app.wasm
		;;
	esac

	cat >>perigee.toml <<-END
		[[route]]
		host = "$1.localhost"
		[placement]
		pin = ["wdc"]
		[limits]
		fuel = 500_000_000
	END
}

check_languages() {
	cd "$work"
	ip link set lo up
	register_emulator
	trap '[ $? = 0 ] || tail -n 15 "$work"/*.log >&2' EXIT
	start_cluster

	for language; do
		perigee deploy --timeout 10m "../$language"
		"check_$language"
		echo "ok: $language"
	done

	for node in $(jobs -p); do
		kill "$node"
		wait "$node" || fail "a node exited with status $?"
	done
}

register_emulator() {
	# The compiler process does not inherit QEMU_CPU, so a script selects the processor. The default one has pointer
	# authentication, which is slow to emulate.
	printf '#!/bin/sh\nexec "%s" -cpu neoverse-n1 "$@"\n' "$work/bin/qemu" >bin/emulator
	chmod +x bin/emulator

	mkdir binfmt
	mount -t binfmt_misc none binfmt || fail "a private binfmt_misc needs Linux 6.7 or later"
	local offset=16 magic='\x02\x00\xb7\x00' # ET_EXEC and EM_AARCH64 in the ELF header
	echo ":arm64:M:$offset:$magic::$work/bin/emulator:" >binfmt/register
}

# start_cluster ends in the first node's directory, where commands find that node.
start_cluster() {
	mkdir -p -m 700 {fra,wdc}/data
	cd fra
	perigee cluster init --region fra --listen 127.0.0.1:7000 --https 127.0.0.1:443 --http '' --admin-http '' >/dev/null
	ln -s "$XDG_CACHE_HOME/perigee/code" data/code
	perigee node run >../fra.log 2>&1 &
	await_status 'fra-1 in fra, ready'

	local token
	token=$(perigee token create --region wdc)
	ln -s "$XDG_CACHE_HOME/perigee/code" ../wdc/data/code
	env -C ../wdc perigee node run --join "$token" --listen 127.0.0.1:7001 --https '' --http '' --admin-http '' >../wdc.log 2>&1 &
	await_status '2 alive of 2'
	perigee cert ca >ca.pem
}

await_status() {
	local status deadline=$((SECONDS + 300))
	until status=$(perigee status 2>&1 || true) && [[ $status == *"$1"* ]]; do
		((SECONDS < deadline)) || fail "want '$1' in the status, got: $status"
		sleep 3
	done
}

check_c() {
	check_computation
	stopped_by fuel /loop
	stopped_by depth /recursion
	request 502 /out-of-bounds
	check_computation
}

check_rust() { answers 201 '{"id":3,"name":"tea"}' /items -d '{"name": "tea"}'; }

check_go() { answers 200 'hello from wdc at /tea' /tea; }

check_typescript() {
	check_computation
	check_storage
	stopped_by fuel /loop
}

check_python() {
	check_computation
	check_storage
	stopped_by fuel /loop
}

# check_computation asks for the 10,000th number of Park and Miller's generator, which the C++ standard gives for
# minstd_rand0. The generator's state is a global, so only a request with clean memory gets that number.
check_computation() {
	for _ in 1 2 3; do
		answers 200 1043618065 /
	done
}

check_storage() {
	answers 200 stored /order -d tea
	answers 200 'bucket: tea, database: tea' /order
}

# answers STATUS BODY PATH [FLAG...]
answers() {
	request "$1" "${@:3}"
	[ "$body" = "$2" ] || fail "$language $3: want '$2', got: $body"
}

# stopped_by LIMIT PATH
stopped_by() {
	request 502 "$2"
	[[ $receipt == *"limit=$1"* ]] || fail "$language $2: want the limit $1, got: $receipt"
}

# request STATUS PATH [FLAG...] checks the status and the hop, and sets body and receipt.
request() {
	local result
	result=$(curl -sS --max-time 300 --cacert ca.pem -o body -w '%{http_code} %header{perigee-receipt}' "https://$language.localhost$2" "${@:3}")
	body=$(<body) receipt=${result#* }
	[[ $result == "$1 entry=fra, region=wdc"* ]] || fail "$language $2: want $1 from wdc through fra, got: $result: $body"
}

fail() { echo "FAIL: $*" >&2; exit 1; }

if [ "$1" = --in-namespaces ]; then
	check_languages "${@:2}"
else
	main "$@"
fi
