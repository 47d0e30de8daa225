#!/bin/bash
# cells-kept.sh [CHECKOUT] upgrades a cluster with Durable Objects from release ddfab048 to CHECKOUT/bin/perigee, spreads the
# objects over cells, and checks what operators do next. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.4]}" "$SRC") || exit 2
SHARE_CODE=1 IP[mad]=$NET.24

mkdir chat; cp "$HERE/testdata/fn/${COMMIT[0.4]}/cells/index.js" chat
jq -n '{
	name: "chat", main: "index.js", compatibility_date: "2026-04-01", migrations: [{tag: "v1", new_sqlite_classes: ["Room"]}],
	durable_objects: {bindings: [{name: "ROOMS", class_name: "Room"}]}
}' > chat/wrangler.json

deploy() { cli ams deploy chat --rollout all --timeout 9m; }
add() { curl -sS --fail-with-body -m 60 -H "Host: chat.fn.example.com" "http://${IP[$1]}:8080/$2/$3"; } # NODE OBJECT WORD
leader() { query ams ".cells.\"$1\".replication | select(.changing | not) | .primary" state ls chat; }

step "the old release stores objects on three nodes"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"; join_others "$old"
retry deploy
retry is_primary_or_moves chat ams
expect a add lon room a

JUDGING=1
step "the upgrade moves no object into another cell"
upgrade_all
expect ab add lon room b
expect null query ams .cells state ls chat

step "after a redeploy, an old object moves to a new cell"
echo 'object_placement = "users"' > chat/perigee.toml; accept_defaults chat
retry deploy
becomes ams-1 query ams .homes.chat.node state ls chat
retry query ams .cell objects move chat Room room fra-1
cell=chat@$OUT
expect abc add lon room c
expect a add lon eu a

step "the old release can neither join nor take over a node"
retry query ams .token token create --region mad
mkdir mad
refused "too old for the cluster" run_program "$old" --config mad/node.toml node run --join "$OUT" $(flags mad)
refused "too old for the cluster" cli fra node upgrade "$old"

step "the cells survive an upgrade in place"
retry cli ams state move chat@1001 fra-1
upgrade_in_place fra
expect abcd add lon room d
expect ab add lon eu b
becomes fra-1 leader "$cell"
becomes fra-1 leader chat@1001

step "changes that would strand a cell are refused"
refused "allows no node in eu27" cli ams placement set chat --residency lon
refused "chat@1001" cli ams node rm fra-1

step "a promotion replaces the lost primary of a cell"
becomes true query ams 'all(.homes[], .cells[]; .replication | .warning == null and .changing != true and all(.replicas[]; .current))' state ls chat
end "$WORK/fra" KILL 2> /dev/null
retry cli ams state promote chat@1001
expect abc add lon eu c
retry cli ams node rm fra-1
expect abcde add lon room e
finish
