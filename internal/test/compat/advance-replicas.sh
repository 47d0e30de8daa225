#!/bin/bash
# advance-replicas.sh [CHECKOUT] upgrades a cluster of release 0.9 under requests. A function with an outbound rule must lose its
# advance replica without a failed request, and a self-contained one must keep its own.
# Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.9]}" "$SRC") || exit 2
NODES+=(lon2) IP[lon2]=$NET.24

deploy() { # NAME OUTBOUND
	mkdir -p "$1/public"; echo hello > "$1/public/hello.txt"; cp "$HERE/testdata/fn/env.wasm" "$1/"
	printf 'name = "%s"\nwasm = "env.wasm"\nfiles = "public"\noutbound = [%s]\n[placement]\nwarm = { ams = 1, fra = 1 }\n' "$1" "$2" > "$1/perigee.toml"
	retry cli ams deploy "$1" --rollout all --timeout 5m
}
in_london() { query ams '.holders | any(.region == "lon")' explain placement "$1"; }
in_advance() { query "$1" '.plan.verdicts | any(.in_advance)' explain placement "$2"; } # NODE NAME

# visit_everywhere sends requests that a gateway may not repeat.
visit_everywhere() {
	local node status
	until [ -e stop ]; do
		for node in "${NODES[@]}"; do
			status=$(curl -s -m 60 -o /dev/null -w '%{http_code}' -H "Host: shop.fn.example.com" -d order "http://${IP[$node]}:8080/") || true
			echo "$node $status" >> visits
		done
		sleep 0.5
	done
}
await_visits() { retry has_lines visits $(($(wc -l < visits) + 12)); }

step "release 0.9 gives both functions an advance replica"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"; join_others "$old"
retry query ams .token token create --region lon; run_node lon2 "$old" --join "$OUT" $(flags lon2)
deploy site ''
mkdir -p shop/public; head -c 17M /dev/urandom > shop/public/film.mp4 # too large for a quiet replica
deploy shop '"https://db.example.com"'
becomes true in_advance ams site; becomes true in_advance ams shop
replica=lon neighbour=lon2
prints lon-1 query ams '.plan.verdicts[] | select(.in_advance).node' explain placement shop > /dev/null || replica=lon2 neighbour=lon
touch visits
visit_everywhere & visitor=$!; PIDS+=("$visitor")
await_visits

JUDGING=1
step "new nodes work beside the advance replica of an old one"
upgrade_in_place fra; await_visits
expect false in_advance fra shop
becomes true in_advance ams shop

step "the replica goes while an old gateway in its region still expects it"
upgrade_in_place $replica; await_visits
becomes false in_london shop; await_visits

step "all nodes are new"
upgrade_in_place $neighbour; upgrade_in_place ams; await_visits
becomes true in_advance ams site
cli ams explain placement shop > explanation
grep -qF "No advance replica: the function is not self-contained" explanation || fail "the reason is missing: $(cat explanation)"
touch stop; wait "$visitor"
! grep -v ' 200$' visits || fail "requests failed"
finish
