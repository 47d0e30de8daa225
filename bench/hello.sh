#!/usr/bin/env bash
# hello.sh BASELINE CURRENT compares two perigee binaries on a JavaScript hello function. It prints the request rate and
# the memory of CURRENT divided by those of BASELINE. The two nodes take turns for five rounds.
set -euo pipefail
binaries=("$(realpath "$1")" "$(realpath "$2")") pids=() elapsed=(0 0) requests=10000
work=$(mktemp -d)
trap 'kill "${pids[@]}"; wait; rm -rf "$work"' EXIT
export PERIGEE_HOME=$work/home
cd "$work"
mkdir app
echo 'export default () => new Response("hello\n")' >app/hello.js

address() { echo "127.0.63.$(($1 + 1))"; }
perigee() { "${binaries[$1]}" --config "$1/node.toml" "${@:2}"; }
start() {
	"${binaries[$1]}" node run --config "$1/node.toml" >>"$1/log" 2>&1 &
	pids[$1]=$!
	await "http://$(address "$1"):9443/readyz"
}
await() { curl -sf -o /dev/null --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
ratio() { awk -v name="$1" -v a="$2" -v b="$3" 'BEGIN { printf "%s %.2f\n", name, a / b }'; }
node_memory() { awk '/^Pss:/ { print $2 }' "/proc/${pids[$1]}/smaps_rollup"; }
guest_memory() { perigee "$1" --json usage | jq '[.total | to_entries[] | select(.key | test("peak")) | .value] | max'; }

for side in 0 1; do
	ip=$(address $side)
	"${binaries[side]}" cluster init --region fra --dir $side --http "$ip:8080" --https "$ip:8443" \
		--admin-http "$ip:9443" --listen "$ip:7443" --advertise "$ip:7443" >/dev/null
	start $side
	perigee $side deploy app/hello.js --timeout 10m >&2
	# A restart keeps the garbage from compiling the engine out of the memory measurement.
	kill "${pids[side]}"
	wait "${pids[side]}"
	start $side
	await -H 'Host: hello.perigee.internal' "http://$ip:8080/"
done
for _ in 1 2 3 4 5; do
	for side in 0 1; do
		began=$(date +%s%N)
		served=$(curl --no-progress-meter -Z --parallel-max 8 -H 'Host: hello.perigee.internal' "http://$(address $side):8080/?[1-$requests]" | grep -c '^hello$')
		[ "$served" = $requests ] || { echo "only $served of $requests requests succeeded" >&2; exit 1; }
		elapsed[side]=$((elapsed[side] + $(date +%s%N) - began))
	done
done
ratio hello_rate_vs_release "${elapsed[0]}" "${elapsed[1]}"
ratio hello_guest_memory_vs_release "$(guest_memory 1)" "$(guest_memory 0)"
ratio hello_node_memory_vs_release "$(node_memory 1)" "$(node_memory 0)"
