#!/bin/bash
# resting-copies.sh [CHECKOUT] takes a resting read replica through an upgrade from the last release, kills, a pause, a restore and a
# narrowed residency. It must never serve old data. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "$LATEST" "$SRC") || exit 2
IP[wdc]=$NET.24 SHARE_CODE=1 VALUE= serial=0

deploy() { # PLACEMENT
	printf 'name = "shop"\nsource = "keeper.ts"\nreads = "local"\nsteer = "force"\n[state.kv]\n[placement]\n%s\n' "$1" > shop/perigee.toml
	retry cli ams deploy shop --rollout all --placement manifest --timeout 9m
}
write() { VALUE=checked-value-$((serial += 1))-end; retry cli lon state put shop kv key "$VALUE"; }
has_on_disk() { grep -rqF "$1" wdc/data; }
lacks_on_disk() { ! has_on_disk "$1"; }
rests() { becomes true query wdc '.homes.shop.read_replicas // [] | any(.node == "wdc-1" and .resting)' state ls shop; retry has_on_disk "$VALUE"; }

# read_in_wdc FILTER reads the key there, and applies a filter to the response. It fails if the read does.
read_in_wdc() {
	curl -sSf -m 60 -H "Host: shop.fn.example.com" -H "Perigee-Force-Region: wdc" "http://${IP[wdc]}:8080/ask" \
		-d '[{"method": "GET", "url": "http://kv.state.internal/key"}]' | jq -er ".[0] | select(.status == 200) | $1"
}

# check_reads requires the current value from the first successful read, once the bound of five seconds has passed.
check_reads() {
	sleep 5
	expect "$VALUE" read_in_wdc .text
	expect "$VALUE" read_in_wdc 'select(.age != null) | .text'
}

# rest_again saves the three minutes after a read, because a new process starts with a resting copy.
rest_again() { upgrade_after KILL wdc; rests; }

step "the old release reads locally in Washington"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"; join_others "$old"
mkdir shop; cp "$HERE/testdata/fn/keeper.ts" shop/
deploy 'warm = { ams = 1 }'; write; await_replicas
retry is_primary_or_moves shop ams
retry query ams .token token create --region wdc; run_node wdc "$old" --join "$OUT" $(flags wdc)
deploy 'warm = { ams = 1, wdc = 1 }'
write; check_reads

JUDGING=1
step "a copy rests while its primary runs the old release"
upgrade_in_place wdc; rests
write; rests; check_reads

step "it rests while the voters are upgraded"
rest_again
for node in "${NODES[@]}"; do upgrade_in_place "$node"; write; rests; done
sleep 65 # longer than any timeout of a feed that is being read
write; rests
cli ams status > status || true
! grep -F "read replica" status || fail "the status reports a resting copy"
cli ams state ls shop > listing
grep -qF "wdc-1 (resting)" listing || fail "state ls does not show the resting copy: $(cat listing)"
check_reads

step "the old release reads locally from a new primary"
upgrade_after TERM wdc "$old"
write; check_reads

step "the primary is killed during a rest"
rest_again
retry is_primary_or_moves shop ams
end "$WORK/ams" KILL 2> /dev/null
write; rests; check_reads
run_node ams "$NEW"; await_replicas

step "a resting node is paused during a write"
rest_again
kill -STOP "$(cat wdc/pid)"; write; sleep 5; kill -CONT "$(cat wdc/pid)"
expect "$VALUE" read_in_wdc .text

step "a restore undoes a write that the resting copy has"
rest_again
retry cli ams backup shop.backup; saved=$VALUE
write; rests
retry cli ams restore shop.backup --function shop --data-only --yes; VALUE=$saved
check_reads

step "a narrowed residency erases the resting copy"
await_replicas; rest_again
deploy 'residency = ["europe"]'
retry lacks_on_disk checked-value-
write; sleep 5
lacks_on_disk checked-value- || fail "wdc has received a value"
finish
