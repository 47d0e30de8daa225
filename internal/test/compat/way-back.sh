#!/bin/bash
# way-back.sh [CHECKOUT] takes the cluster of filled-cluster.sh from the last release to CHECKOUT/bin/perigee and back, one
# node at a time and during writes. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
RELEASE=
. "$(dirname "$0")/filled-cluster.sh"

# change_in_place LABEL NODE [BINARY] requires that every request succeeds while a node changes its binary.
change_in_place() {
	await_replicas
	writing_everywhere "$1" upgrade_in_place "${@:2}"
	[ ! -s failed ] || fail "requests have failed: $(head -5 failed)"
}

step "a function with older defaults stops the upgrade, until it is deployed with those of 0.10"
mkdir elder; cp broken/env.wasm elder/
printf 'name = "elder"\nwasm = "env.wasm"\ncompatibility = "0.9"\n' > elder/perigee.toml; deploy elder
refused elder cli ams node upgrade "$NEW"
sed -i 's/"0.9"/"0.10"/' elder/perigee.toml; deploy elder

step "the nodes are upgraded one at a time, and each version is the primary of the other"
change_in_place up-ams ams
check_on ams b; check_on fra c
writing_everywhere up-fra upgrade_after KILL fra
change_in_place up-lon lon
check_on lon d

step "the new release deploys each project again, and a new one"
for function in "${FUNCTIONS[@]}"; do printf '[env]\nDEPLOY = "second"\n' >> "$function/perigee.toml"; done
give_triggers_paths "${FUNCTIONS[@]}"; deploy_all; check_on ams e; await_backup
mkdir newcomer; cp broken/env.wasm newcomer/
printf 'name = "newcomer"\nwasm = "env.wasm"\n' > newcomer/perigee.toml; deploy newcomer
cli ams secret set broken KEY --dir broken <<< value > out 2>&1 || fail "secret set: $(cat out)"
expect "$INCIDENT" incidents ended

step "the new release reuses the name of a deleted group, and deletes a group"
deploy_with_bucket reused new; check_reuse reused
deploy_with_bucket later old; delete_group later
retry query ams 'map([.name, .head])' ls; REVISIONS=$OUT

step "the nodes go back one at a time"
change_in_place back-ams ams "$old"
check_on ams f; check_on fra g
writing_everywhere back-fra upgrade_after KILL fra "$old"
change_in_place back-lon lon "$old"
check_on fra h; check_on lon i
expect "$REVISIONS" query ams 'map([.name, .head])' ls
expect 0.10 query ams '[.. | .compatibility? | strings] | unique[]' show newcomer
expect "$INCIDENT" incidents started
retry call ams newcomer /
check_reuse reused
deploy_with_bucket later new; check_reuse later

step "the old release rolls back, and restores the backup that both versions have written"
retry cli ams rollback club
await_backup
for function in shop diary; do retry cli ams restore s3:vault --function $function --yes; done
check_on ams j
finish
