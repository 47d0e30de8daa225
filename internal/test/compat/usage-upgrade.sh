#!/bin/bash
# usage-upgrade.sh [CHECKOUT] checks that usage counters survive consecutive upgrades and a subsequent kill -9.
. "$(dirname "$0")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); P=${BIN:-$SRC/bin/perigee}; [ -x "$P" ] || die "$P does not exist: run make build"
scratch; trap end_all EXIT
N=$WORK/n; mkdir -p "$N" "$WORK/f"; cp "$HERE/testdata/fn/env.wasm" "$WORK/f/f.wasm"; printf 'name = "f"\nwasm = "f.wasm"\n' > "$WORK/f/perigee.toml"
"$P" cluster init --region fra --dir "$N" --domain fn.example.com --http $NET.10:8080 --https $NET.10:8443 --admin-http $NET.10:9443 --listen $NET.10:7443 --advertise $NET.10:7443 > /dev/null
start "$P" "$N"; p() { timeout 200 "$P" --config "$N/node.toml" "$@"; }
p deploy "$WORK/f" > /dev/null 2>&1
five() { for _ in 1 2 3 4 5; do get 10 f.fn.example.com / > /dev/null; done; sleep 0.5; }
upgrade() { local says; says=$(p node upgrade); PID=$(grep -oE 'process [0-9]+' <<< "$says" | grep -oE '[0-9]+'); PIDS+=("$PID"); echo "$PID" > "$N/pid"; sleep 3; }
expect() { local n; n=$(p --json usage | jq .total.requests); [ "$n" = "$1" ] && fine "$2: $n requests" || fault "$2: $n requests are counted, not $1; the log: $(grep -o 'usage rows are damaged.*' "$N/log" | tail -1)"; }
five; expect 5 "at first"
upgrade; five; expect 10 "after an upgrade"
upgrade; five; expect 15 "after a second one"
end "$N" KILL; start "$P" "$N"; five; expect 20 "after kill -9"
end "$N"; start "$P" "$N"; five; expect 25 "after a stop"
end_all; PIDS=(); rm -rf "$WORK"
echo "$FAILED faults"; [ "$FAILED" -eq 0 ]
