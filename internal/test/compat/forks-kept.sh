#!/bin/bash
# forks-kept.sh [CHECKOUT] gives release 0.6 a retired cell, and a continuous backup with secrets and two histories. It
# upgrades the nodes to CHECKOUT/bin/perigee, and restores each of those. Exit status: 0 compatible,
# 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.6]}" "$SRC") || exit 2
WEED=${WEED:-$SRC/bin/seaweedfs/bin/weed} SHARE_CODE=1
[ -x "$WEED" ] || die "$WEED is not installed"

call() { curl -sS --fail-with-body -m 60 -H "Host: $2.fn.example.com" "http://${IP[$1]}:8080$3"; } # NODE FUNCTION PATH
deploy() { retry cli ams deploy "$1" --rollout all --timeout 9m; }
await_backup() { retry cli ams backup status --wait 2m; }
forks() { query ams '[.destinations[].forks[]? | select(.function == "shop") | .history]' backup status; }
keys() { call "$1" shop /read | sort | xargs; }

configure() { # NODE
	cat >> "$1/node.toml" <<- END
		trial_time = "100ms"
		s3_services = [{ name = "vault", region = "fra", endpoint = "$ENDPOINT", bucket = "media", prefix = "perigee", credentials = "$WORK/s3/credentials" }]
	END
}

place_objects() { # PLACEMENT
	printf 'name = "chat"\nsource = "index.js"\nsecrets = ["KEY"]\nobject_placement = "%s"\n[objects.Room]\nbindings = ["ROOMS"]\n' "$1" > chat/perigee.toml
}

# check_writes LETTER writes through every node. The letters must ascend.
check_writes() {
	local node
	KEYS+=" $1" WORDS+=$1
	for node in "${NODES[@]}"; do
		expect ok call "$node" shop "/write?key=$1"
		expect "$KEYS" keys "$node"
		expect "$WORDS" call "$node" chat "/room/$1"
	done
}

step "the old release backs up two functions and a secret"
mkdir s3; compile s3/server s3.go
s3/server "$WEED" "$WORK/s3" > s3/endpoint & PIDS+=($!)
cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop" .; cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/cells" chat
sed -i "s/^    try {/    if (name === 'secret') return new Response(env.KEY);\n&/" chat/index.js
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
retry grep http s3/endpoint; ENDPOINT=$OUT
configure ams; run_node ams "$old"
retry cli ams backup enable vault --secrets
place_objects users
cli ams secret set chat KEY --dir chat <<< hidden > out 2>&1 || fail "secret set: $(cat out)"
deploy chat; deploy shop
expect ok call ams shop '/write?key=a'; await_backup

step "it starts from an old copy of its disk, which forks the backup"
end ams; cp -a ams/data earlier; run_node ams "$old"
expect ok call ams shop '/write?key=b'; await_backup
end ams; rm -r ams/data; mv earlier ams/data; run_node ams "$old"
expect ok call ams shop '/write?key=c'
becomes '[2]' forks

step "it grows to three nodes, and retires a cell"
for node in fra lon; do
	retry query ams .token token create --region $node
	retry "$old" cluster join "$OUT" --dir $node $(flags $node)
	configure $node; run_node $node "$old"
done
expect a call ams chat /room/a
retry query ams .cell objects move chat Room room lon-1; CELL=$OUT
expect ab call ams chat /room/b
retry cli ams objects move chat Room room --auto
place_objects primary; deploy chat
becomes "[$CELL]" query ams .homes.chat.retired_cells state ls chat

JUDGING=1 KEYS="a c" WORDS=ab
step "all nodes are stopped, and start with the new binary"
upgrade_all
retry is_primary_or_moves shop fra; check_writes d

step "the cell is still retired, and can be used again"
expect "[$CELL]" query ams .homes.chat.retired_cells state ls chat
place_objects users; accept_defaults chat; deploy chat
retry is_primary_or_moves chat ams
expect "$CELL" query ams .cell objects move chat Room room lon-1
check_writes h

step "the fork is still reported, and its first history can be restored"
becomes '[2]' forks
retry cli ams restore s3:vault --function shop --history 1 --yes
expect "a b" keys ams
retry cli ams backup resolve vault --yes; await_backup

step "the cluster is restored with its secret"
for node in "${NODES[@]}"; do end "$node" KILL 2> /dev/null; done
mkdir upgraded; mv "${NODES[@]}" upgraded/
"$NEW" restore s3://media/perigee --secrets --endpoint "$ENDPOINT" --credentials s3/credentials --region ams --key operator.key --dir ams $(flags ams) > out 2>&1 ||
	fail "restore: $(tail -3 out)"
configure ams; run_node ams "$NEW"
expect hidden call ams chat /secret
expect "${WORDS}i" call ams chat /room/i
expect "a b" keys ams
finish
