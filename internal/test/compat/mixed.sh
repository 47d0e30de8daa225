#!/bin/bash
# mixed.sh [CHECKOUT] runs the last release and CHECKOUT/bin/perigee in one cluster, once with each as the first node.
# It checks joining, deploys, replication, request forwarding, and each version's CLI against the other's node.
. "$(dirname "$0")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); NEW=${BIN:-$SRC/bin/perigee}; [ -x "$NEW" ] || die "$NEW does not exist: run make build"
old=$(release_program "$LATEST" "$SRC") || exit 2
scratch; trap end_all EXIT
flags() { echo --http $NET.$1:8080 --https $NET.$1:8443 --admin-http $NET.$1:9443 --listen $NET.$1:7443 --advertise $NET.$1:7443; }
fn() { mkdir -p "$WORK/$1"; cp "$HERE/testdata/fn/env.wasm" "$WORK/$1/f.wasm"; printf 'name = "%s"\nwasm = "f.wasm"\nsecrets = ["API_KEY"]\n[placement]\npin = ["%s"]\n[env]\nGREETING = "%s"\n' "$1" "$2" "$3" > "$WORK/$1/perigee.toml"; }

both() { # LABEL FIRST_BINARY SECOND_BINARY
	local what=$1 first=$2 second=$3 A=$WORK/$1-a B=$WORK/$1-b token f n
	mkdir -p "$A" "$B"; fn here fra one; fn there wdc one
	"$first" cluster init --region fra --dir "$A" --domain fn.example.com $(flags 6) > /dev/null
	start "$first" "$A" || { fault "$what: the first node does not start"; return; }
	a() { timeout 300 "$first" --config "$A/node.toml" "$@"; }
	b() { timeout 300 "$second" --config "$B/node.toml" --key "$A/operator.key" "$@"; }
	token=$(a token create --region wdc 2> /dev/null | grep -o 'pgt1_[^ ]*' | head -1)
	if start "$second" "$B" --join "$token" $(flags 7); then fine "$what: joins"; else fault "$what: does not join: $(tail -1 "$B/log")"; return; fi
	for f in here there; do printf "of-$f" | a secret set $f API_KEY --dir "$WORK/$f" > /dev/null || fault "$what: secret set $f"; done
	a deploy "$WORK/here" --timeout 2m > "$WORK/out" 2>&1 && fine "$what: deploy through the first" || fault "$what: deploy through the first: $(tail -1 "$WORK/out")"
	b deploy "$WORK/there" --timeout 2m > "$WORK/out" 2>&1 && fine "$what: deploy through the second" || fault "$what: deploy through the second: $(tail -1 "$WORK/out")"
	for f in here there; do for n in 6 7; do
		ok() { [ "$(get $n $f.fn.example.com / | tr '\0' ' ')" = "API_KEY=of-$f GREETING=$1 " ]; }
		until_ok 30 ok one && fine "$what: $f responds through .$n" || fault "$what: $f through .$n: $(get $n $f.fn.example.com / | tr '\0' ' ')"
	done; done
	fn here fra two; b deploy "$WORK/here" --timeout 2m > "$WORK/out" 2>&1; ok() { get 6 here.fn.example.com / | grep -q GREETING=two; }
	until_ok 30 ok && fine "$what: a new revision deployed through the other node" || fault "$what: a new revision deployed through the other node: $(tail -1 "$WORK/out")"
	for c in ls "node ls" status "show here" "placement show there" "usage" "explain placement here" "logs here" "cert ls" "region ls" "key ls"; do # run each CLI against the other version's node
		timeout 60 "$second" --config "$A/node.toml" --json $c > "$WORK/out" 2>&1 && jq -e . "$WORK/out" > /dev/null 2>&1 || [ "$c" = "logs here" ] || fault "$what: $c with the second CLI against the first node: $(tail -1 "$WORK/out")"
		timeout 60 "$first" --config "$B/node.toml" --json $c > "$WORK/out" 2>&1 && jq -e . "$WORK/out" > /dev/null 2>&1 || [ "$c" = "logs here" ] || fault "$what: $c with the first CLI against the second node: $(tail -1 "$WORK/out")"
	done
	n=$(a --json usage | jq '[.nodes[]? | select(.missing)] | length'); [ "$n" = 0 ] && fine "$what: usage of both is summed" || fault "$what: $n nodes are missing in usage"
	grep -hE 'level=(WARN|ERROR)' "$A/log" "$B/log" | grep -iE 'version|unknown|protocol|decode|malformed|refus' | sed "s/^/note: /" | head -5 || true
	end "$B"; end "$A"
}
both "new joins old" "$old" "$NEW"
both "old joins new" "$NEW" "$old"

# Upgrade a running node from the old release in place.
U=$WORK/upgrade; mkdir -p "$U"; fn here fra one
"$old" cluster init --region fra --dir "$U" --domain fn.example.com $(flags 6) > /dev/null; start "$old" "$U"
p() { timeout 300 "$old" --config "$U/node.toml" "$@"; }
printf x | p secret set here API_KEY --dir "$WORK/here" > /dev/null; p deploy "$WORK/here" --timeout 2m > /dev/null 2>&1
for _ in 1 2 3; do get 6 here.fn.example.com / > /dev/null; done
if p node upgrade "$NEW" > "$WORK/out" 2>&1 && get 6 here.fn.example.com / | grep -q GREETING=one; then
	fine "node upgrade from the old program to the new"
	new=$(grep -oE 'process [0-9]+' "$WORK/out" | grep -oE '[0-9]+' | tail -1); [ -n "$new" ] && { PIDS+=("$new"); echo "$new" > "$U/pid"; }
	sleep 3; for _ in 1 2 3; do get 6 here.fn.example.com / > /dev/null; done; sleep 1
	before=$("$NEW" --config "$U/node.toml" --json usage | jq .total.requests)
	end "$U" KILL; start "$NEW" "$U"
	after=$("$NEW" --config "$U/node.toml" --json usage | jq .total.requests)
	[ "$before" = "$after" ] && fine "usage after an upgrade and a kill" || fault "usage after an upgrade and kill -9: $after requests, not $before; $(grep -o 'usage rows are damaged.*' "$U/log" | tail -1)"
else fault "node upgrade: $(tail -1 "$WORK/out")"; fi
end_all; PIDS=()
echo "$FAILED faults (files: $WORK)"; [ "$FAILED" -eq 0 ] && rm -rf "$WORK"; [ "$FAILED" -eq 0 ]
