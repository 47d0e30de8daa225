#!/bin/bash
# deletion-waits.sh [CHECKOUT] checks that the group of a removed function stays while release 0.7 is a member or may return, and
# that this release is refused after the deletion. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.7]}" "$SRC") || exit 2
IP[mad]=$NET.24

deploy() { retry cli ams deploy "$1" --rollout all --timeout 9m; }
is_deleted() { query ams '.deleted == true' state ls "$1"; }
remove() { retry cli ams rm "$1" --data --yes; }

# stays FUNCTION waits for longer than the nodes keep an unused group.
stays() { sleep 15; expect false is_deleted "$1"; }

# pass_a_week NODE… restarts nodes with a saved time of the upgrade that is long ago.
pass_a_week() {
	local node file
	for node; do end "$WORK/$node"; done
	for node; do
		file=$(find "$node/data" -name peers.json)
		jq '.levels |= (del(.older) | .last_used = {"0": 1})' "$file" > edited; cp edited "$file"
	done
	for node; do run_node "$node" "$NEW"; done
}

step "the old release stores data for two functions"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"; join_others "$old"
for function in gone reused; do
	mkdir $function; cp "$HERE/testdata/fn/env.wasm" $function/
	printf 'name = "%s"\nwasm = "env.wasm"\ncompatibility = "0.7"\n[state.kv]\n' $function > $function/perigee.toml
	deploy $function; retry cli ams state put $function kv old 1
done
await_replicas

JUDGING=1
step "no group is deleted while a node runs the old release"
upgrade_after TERM ams; upgrade_after TERM fra; pass_a_week ams fra
for function in gone reused; do retry is_primary_or_moves $function ams; remove $function; done
stays gone
deploy reused; retry cli ams state put reused kv new 2
expect 2 cli lon state get reused kv new

step "the unused group is deleted a week after the last upgrade"
upgrade_after TERM lon; stays gone
pass_a_week "${NODES[@]}"
becomes true is_deleted gone
refused "was deleted" cli ams state get gone kv old
expect 2 cli lon state get reused kv new
refused "has no value" cli lon state get reused kv old

step "the old release can neither join nor take over a node"
retry query ams .token token create --region mad
mkdir mad
refused "removed function or preview have been deleted" run_program "$old" --config mad/node.toml node run --join "$OUT" $(flags mad)
refused "removed function or preview have been deleted" cli ams node upgrade "$old"
finish
