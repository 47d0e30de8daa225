#!/bin/bash
# run.sh runs all compatibility checks against bin/perigee. The checks mostly wait, so they run in parallel, each on its
# own loopback addresses. A failed check is never retried. docs/internals/testing.md describes the checks.
. "$(dirname "$0")/lib.sh"
cd "$HERE/../../.."

# A node compiles at nice level 10. Checks with a higher priority would starve the compilers of the others, and old releases
# abandon an upgrade that takes too long.
[ "$(nice)" -ge 10 ] || renice 10 -p $$ > /dev/null

old_program "$PWD" > /dev/null
for release in "${RELEASES[@]:1}"; do release_program "$release" "$PWD" > /dev/null; done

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
check 127.0.35 cluster-kept cells-kept &
cluster=$!
RELEASE=${COMMIT[0.5]} check 127.0.36 stores-kept behaviour-kept &
stores=$!
check 127.0.38 backup-kept calls-kept &
backup=$!
{ RELEASE=${COMMIT[0.3]} check 127.0.37 behaviour-kept && RELEASE=${COMMIT[0.4]} check 127.0.37 behaviour-kept; } &
behaviour=$!
RELEASE=${COMMIT[0.6]} check 127.0.39 forks-kept behaviour-kept &
forks=$!
RELEASE=${COMMIT[0.7]} check 127.0.40 way-back behaviour-kept &
back=$!
check 127.0.34 usage-upgrade mixed api-kept old-data-opens || FAILED=1
for pid in $state $cluster $stores $backup $behaviour $forks $back; do wait "$pid" || FAILED=1; done
exit $FAILED
