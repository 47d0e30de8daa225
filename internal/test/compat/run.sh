#!/bin/bash
# run.sh runs all compatibility checks against bin/perigee. Several run at once, each on its own loopback addresses.
# QUICK=1 selects four checks, whose length does not grow with the number of releases.
# The output ends with the failures. A failed check is never retried. docs/internals/testing.md describes the checks.
. "$(dirname "$0")/lib.sh"
cd "$HERE/../../.."

# A node compiles at nice level 10. Checks with a higher priority would starve the compilers of the others, and old releases
# abandon an upgrade that takes too long.
[ "$(nice)" -ge 10 ] || renice 10 -p $$ > /dev/null

# The builds come first, so that no two checks build the same release.
old_program "$PWD" > /dev/null
needed=("${RELEASES[@]}")
[ -z "${QUICK:-}" ] || needed=("$LATEST")
for release in "${needed[@]}"; do release_program "$release" "$PWD" > /dev/null; done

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
check way-back "${VERSIONS[-1]}"
if [ -n "${QUICK:-}" ]; then
	check behaviour-kept "${VERSIONS[-1]}"
	check api-kept
	check old-data-opens
else
	check cluster-kept
	check stores-kept
	check resting-copies
	for version in 0.7 0.8 0.9; do check formats-kept $version; done
	check backup-kept
	check state-kept
	check forks-kept
	for version in "${VERSIONS[@]}"; do
		if is_at_least "${COMMIT[$version]}" 0.3; then check behaviour-kept "$version"; fi
	done
	for name in api-kept old-data-opens calls-kept order-kept mixed cells-kept usage-upgrade; do check $name; done
fi
wait

cat "$failures"
[ ! -s "$failures" ]
