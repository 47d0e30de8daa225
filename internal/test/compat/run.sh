#!/bin/bash
# run.sh runs all compatibility checks against bin/perigee. The checks mostly wait, so they run in parallel, each on its
# own loopback addresses. A failed check is never retried. docs/testing.md describes the checks.
. "$(dirname "$0")/lib.sh"
cd "$HERE/../../.."
old_program "$PWD" > /dev/null
release_program "$SECOND" "$PWD" > /dev/null
release_program "$THIRD" "$PWD" > /dev/null

# check NETWORK NAME… runs the named checks one after another.
check() {
	local network=$1 name status=0; shift
	for name in "$@"; do
		NET=$network "$HERE/$name.sh" "$PWD" 2>&1 | sed -u "s/^/$name: /" || status=1
	done
	return $status
}
check 127.0.33 state-kept &
state=$!
check 127.0.35 cluster-kept &
cluster=$!
check 127.0.34 usage-upgrade mixed api-kept old-data-opens || FAILED=1
wait $state || FAILED=1
wait $cluster || FAILED=1
exit $FAILED
