# Shared helpers for building old releases, starting and stopping nodes, and reporting results.
# Settings: NET=127.0.33 (first three bytes of the nodes' addresses), OLD (the commit to compare with, by default the first release),
# REPO (a clone that has that commit), WORK (a scratch directory), CACHE (where old binaries are cached).
set -euo pipefail
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
declare -A COMMIT  # by version
declare -A VERSION # by commit
VERSIONS=()        # oldest first
RELEASES=()        # their commits
while read -r version commit _; do
	COMMIT[$version]=$commit VERSION[$commit]=$version VERSIONS+=("$version") RELEASES+=("$commit")
done < <(grep -v '^#' "$HERE/releases.txt")
NET=${NET:-127.0.33} OLD=${OLD:-${RELEASES[0]}} LATEST=${RELEASES[-1]}
CACHE=${CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/perigee-compat}
unset PERIGEE_CONTEXT PERIGEE_CREDENTIAL
export REAL_HOME=${REAL_HOME:-$HOME} # for Go's build cache; HOME becomes a scratch directory
export REAL_CACHE=${REAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}}
export GOCACHE=${GOCACHE:-$(go env GOCACHE)} GOMODCACHE=${GOMODCACHE:-$(go env GOMODCACHE)}
# With the Makefile's flags, the old releases and the helpers share compiled packages with bin/perigee.
GOFLAGS=$(go env GOFLAGS) SHARED_FLAGS=$(< "$HERE/../../../.goflags")
[[ $GOFLAGS = "$SHARED_FLAGS"* ]] || GOFLAGS="$SHARED_FLAGS $GOFLAGS"
export CGO_ENABLED=0 GOFLAGS CACHE NET OLD
PIDS=()
WORK=${WORK:-}
FAILED=0

fault() { FAILED=$((FAILED + 1)); printf 'FAULT: %s\n' "$*"; }
fine() { printf 'ok: %s\n' "$*"; }
die() { printf 'cannot run: %s\n' "$*" >&2; exit 2; }

# is_at_least COMMIT VERSION reports whether a commit is that of the release VERSION or of a later one.
is_at_least() { [[ $1 = "${COMMIT[$2]}" || ${RELEASES[*]} = *"${COMMIT[$2]}"*"$1"* ]]; }

scratch() {
	[ -n "$WORK" ] || WORK=$(mktemp -d "${TMPDIR:-/tmp}/compat.XXXXXX")
	mkdir -p "$WORK"
	export HOME=$WORK/home XDG_CONFIG_HOME=$WORK/home/.config # protect the user's saved contexts
	mkdir -p "$HOME"
	export PERIGEE_YES=1 # the checks drop stores and lower limits on purpose
}

# old_program CHECKOUT prints the directory with the binary and the test guest of release OLD, building them if necessary.
old_program() {
	local to=$CACHE/$OLD repo=${REPO:-$1} guest=$CACHE/$OLD/src/examples/promise
	release_program "$OLD" "$1" > /dev/null
	if [ ! -s "$to/promise.wasm" ]; then
		git -C "$repo" cat-file -e "$OLD^{commit}" 2>/dev/null || die "$repo has no commit $OLD: name a full clone with REPO="
		mkdir -p "$guest"
		git -C "$repo" archive "$OLD" | tar -x -C "$to/src"
		cp "$HERE/testdata/fn/main.go" "$guest/"
		sed s,example.com/hello,example.com/promise, "$to/src/examples/hello/go.mod" > "$guest/go.mod"
		HOME=$REAL_HOME GOOS=wasip1 GOARCH=wasm go build -C "$guest" -buildmode=c-shared -o "$to/promise.wasm" . >&2 ||
			die "the guest of $OLD can't be built"
	fi
	echo "$to"
}

# release_program COMMIT CHECKOUT prints the path of that commit's binary, building it if necessary. Failed builds are not cached.
release_program() {
	local to=$CACHE/$1 repo=${REPO:-$2} src
	if [ ! -x "$to/perigee" ]; then
		git -C "$repo" cat-file -e "$1^{commit}" 2>/dev/null || die "$repo has no commit $1: name a full clone with REPO="
		mkdir -p "$to" && src=$(mktemp -d "$to/build.XXXXXX") || die "$to can't be written: name another folder with CACHE="
		git -C "$repo" archive "$1" | tar -x -C "$src" &&
			(cd "$src" && HOME=$REAL_HOME GOWORK=off go build -buildvcs=false -ldflags='-s -w' -o perigee ./cmd/perigee) >&2 &&
			mv "$src/perigee" "$to/perigee" || { rm -rf "$src"; die "$1 can't be built"; }
		rm -rf "$src"
	fi
	echo "$to/perigee"
}

# cache_of BINARY prints the cache directory of a binary. Each release has its own, because they delete each other's code.
cache_of() { if [[ $1 = "$CACHE"/* ]]; then echo "${1%/*}/cache"; else echo "$REAL_CACHE"; fi; }

# run_program BINARY ARGUMENT… runs a command of that binary with its cache.
run_program() { XDG_CACHE_HOME=$(cache_of "$1") timeout 600 "$@"; }

# share_code BINARY DIR makes the node in DIR keep its compiled code in the binary's cache.
share_code() {
	local code; code=$(cache_of "$1")/perigee/code
	mkdir -p -m 700 "$code" "$2/data"; ln -sfn "$code" "$2/data/code"
}

# start BINARY DIR [flag…] runs the node in DIR, waits until it is ready, and sets PID.
start() {
	local bin=$1 dir=$2 at; shift 2
	at=$(sed -n 's/^admin_http *= *"\(.*\)"/\1/p' "$dir/node.toml" 2>/dev/null || true)
	[ -z "$at" ] || ! curl -s -m 2 -o /dev/null "http://$at/livez" || die "another process is listening on $at: stop it, or choose other addresses with NET="
	(cd "$dir" && exec "$bin" node run "$@" >> "$dir/log" 2>&1) &
	PID=$!
	PIDS+=("$PID")
	echo "$PID" > "$dir/pid"
	for _ in $(seq 3000); do
		kill -0 "$PID" 2>/dev/null || { tail -5 "$dir/log" >&2; return 1; }
		at=$(sed -n 's/^admin_http *= *"\(.*\)"/\1/p' "$dir/node.toml" 2>/dev/null || true)
		[ -n "$at" ] && curl -sf -m 2 -o /dev/null "http://$at/readyz" && return 0
		sleep 0.2
	done
	echo "$dir is not ready after ten minutes" >&2
	return 1
}

# end DIR [SIGNAL] stops the node in DIR and waits for it to exit.
end() {
	local pid; pid=$(cat "$1/pid")
	kill "-${2:-TERM}" "$pid" 2>/dev/null || true
	for _ in $(seq 400); do kill -0 "$pid" 2>/dev/null || break; sleep 0.1; done
	wait "$pid" 2>/dev/null || true
}

end_all() {
	local pid
	for pid in "${PIDS[@]}"; do kill -TERM "$pid" 2>/dev/null || true; done
	for pid in "${PIDS[@]}"; do
		for _ in $(seq 100); do kill -0 "$pid" 2>/dev/null || break; sleep 0.1; done
		kill -KILL "$pid" 2>/dev/null || true
	done
	wait 2>/dev/null || true
}

# until_ok SECONDS COMMAND… tries a command until it succeeds.
until_ok() {
	local till=$((SECONDS + $1)); shift
	until "$@" > /dev/null 2>&1; do [ $SECONDS -lt $till ] || return 1; sleep 0.5; done
}

# get NODE HOST PATH sends an HTTPS request without verifying the certificate. env.wasm answers with its environment, and
# PERIGEE_URL is left out because it comes from the node, not from stored data.
get() { curl -sk -m 20 --resolve "$2:8443:$NET.$1" "https://$2:8443$3" | sed -z '/^PERIGEE_URL=/d'; }
