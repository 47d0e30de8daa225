#!/bin/bash
# run.sh runs all compatibility checks against bin/perigee. Several run at once, each on its own loopback addresses.
# The output ends with the failures. A failed check is never retried. docs/internals/testing.md describes the checks.
. "$(dirname "$0")/lib.sh"
cd "$HERE/../../.."

# A node compiles at nice level 10. Checks with a higher priority would starve the compilers of the others, and old releases
# abandon an upgrade that takes too long.
[ "$(nice)" -ge 10 ] || renice 10 -p $$ > /dev/null

old_program "$PWD" > /dev/null
for release in "${RELEASES[@]:1}"; do release_program "$release" "$PWD" > /dev/null; done

# More checks at once are no faster, and old releases refuse a function that takes 30 seconds to start.
PARALLEL=${PARALLEL:-$((2 * $(nproc)))}
network=32 failures=$(mktemp)
trap 'rm -f "$failures"' EXIT

# check NAME [VERSION] starts a check in the background, as soon as fewer than PARALLEL are running.
check() {
	while [ "$(jobs -pr | wc -l)" -ge "$PARALLEL" ]; do sleep 0.5; done
	network=$((network + 1))
	NET=127.0.$network RELEASE=${2:+${COMMIT[$2]}} run_check "$@" &
}

run_check() {
	local log; log=$(mktemp)
	"$HERE/$1.sh" "$PWD" 2>&1 | sed -u "s/^/$*: /" | tee "$log" || { echo "FAIL: $*"; sed '/: ok: /d' "$log" | tail -15; } >> "$failures"
	rm "$log"
}

# The longest checks start first.
check cluster-kept
check stores-kept
check way-back
check backup-kept
check state-kept
check forks-kept
for version in 0.3 0.4 0.5 0.6 0.7; do check behaviour-kept $version; done
for name in api-kept old-data-opens calls-kept deletion-waits mixed cells-kept usage-upgrade; do check $name; done
wait

cat "$failures"
[ ! -s "$failures" ]
