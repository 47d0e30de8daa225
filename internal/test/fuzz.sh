#!/usr/bin/env bash
# Runs every fuzz target of the main module for the time in the argument, and lists those that failed.
set -uo pipefail

duration=$1
log=$(mktemp)
trap 'rm -f "$log"' EXIT

fuzz() {
	go test -trimpath -vet=off -run '^$' -fuzz "^$2\$" -fuzztime "$duration" -fuzzminimizetime 1x "$1" </dev/null | tee "$log"
}

# On a busy machine, Go's fuzzer sometimes reports the end of its own time as a failure, without any failing input.
only_time_ended() {
	grep -qx '    context deadline exceeded' "$log" && ! grep -q 'Failing input' "$log"
}

targets=$(git grep -o '^func Fuzz[A-Za-z0-9]*' -- '*_test.go' ':!guest' ':!bench' ':!examples') || exit
failed=
while IFS=: read -r file declaration; do
	package=./$(dirname "$file")
	target=${declaration#func }
	echo "$package $target"

	fuzz "$package" "$target" && continue
	only_time_ended && fuzz "$package" "$target" && continue
	failed+=" $package.$target"
done <<<"$targets"

if [ -n "$failed" ]; then
	echo "Failed:$failed"
	exit 1
fi
