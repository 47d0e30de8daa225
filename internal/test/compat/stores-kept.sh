#!/bin/bash
# stores-kept.sh [CHECKOUT] fills three nodes of release ddfab048 with databases, blobs, Durable Objects and alarms, through
# JavaScript and Python bundles that it built. It upgrades them to CHECKOUT/bin/perigee during writes, and then
# restores the old release's backup. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.4]}" "$SRC") || exit 2
FUNCTIONS=(shop ledger) SHARE_CODE=1

# call NODE FUNCTION PATH runs the function on that node.
call() { curl -sSf -m 60 -H "Host: $2.fn.example.com" -H "Perigee-Prefer-Region: $1" "http://${IP[$1]}:8080$3"; }
write() { prints ok call "$1" "$2" "/write?key=$3" && echo "$3" >> "expected/$2"; } # NODE FUNCTION KEY
lost() { call "$1" "$2" /read | sort > stored && sort -u "expected/$2" | comm -23 - stored; }
checksum() { "$@" | cksum; }

# everywhere COMMAND… runs a command with each node and function as its last arguments.
everywhere() {
	local node function
	for node in "${NODES[@]}"; do for function in "${FUNCTIONS[@]}"; do "$@" "$node" "$function"; done; done
}
must_write() { retry write "$2" "$3" "$1-$2"; }
try_write() { write "$2" "$3" "$1-$2" > /dev/null 2>&1 || true; }

# during_writes LABEL COMMAND… runs a command while every node writes.
during_writes() {
	local writer n=0
	rm -f stop
	until [ -e stop ]; do everywhere try_write "during-$1-$((n += 1))"; sleep 0.3; done & writer=$!; PIDS+=("$writer")
	retry has_lines expected/ledger $(($(wc -l < expected/ledger) + 1))
	"${@:2}"
	touch stop; wait "$writer"
}

deploy() { retry cli "$1" deploy "$2" --rollout all --timeout 9m; } # NODE DIRECTORY
deploy_all() { local function; for function in "${FUNCTIONS[@]}"; do deploy "$1" "$function"; done; }
dump_at() { cli "$1" sql export "$2" main - --dump --at "$3"; }
has_rung_since() { local rings; rings=$(call "$1" shop '/rings?key=clock') && [ "$rings" -gt "$2" ]; }

check_replicas() {
	local function
	for function in "${FUNCTIONS[@]}"; do
		becomes 3 query ams ".homes.$function.replication.replicas | map(select(.current)) | length" state ls "$function"
	done
}

# check_on NODE LABEL makes the node the primary, so that its own copy answers, and then writes and compares everything.
check_on() {
	local function
	check_replicas
	for function in "${FUNCTIONS[@]}"; do
		retry is_primary_or_moves "$function" "$1"
		expect "$(cat "$function.earlier")" dump_at "$1" "$function" "$EARLIER"
	done
	everywhere must_write "$2"
	everywhere expect "" lost
	expect "$(cksum < large)" checksum call "$1" shop '/blob?key=large'
	expect "$DUE" call "$1" shop '/due?key=tomorrow'
	retry call "$1" shop '/rings?key=clock'; retry has_rung_since "$1" "$OUT"
	expect '["0001_items.sql"]' query "$1" '[.rows[].name]' sql exec shop main 'SELECT name FROM d1_migrations'
}

check_commands() { # NODE
	local run=(cli "$1" run --node "$1-1")
	expect done "${run[@]}" shop node task.js 0
	expect done "${run[@]}" ledger python migrate.py
}

# check_undo NODE POINT restores a version from the old release's history, and undoes that.
check_undo() {
	local undo
	retry query "$1" .before sql restore shop main "$2"; undo=$OUT
	expect "$(cat shop.earlier)" cli "$1" sql export shop main - --dump
	retry cli "$1" sql restore shop main "$undo"
	expect "" lost "$1" shop
}

step "the old release creates three nodes and deploys the functions"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .; mkdir expected
for function in "${FUNCTIONS[@]}"; do
	cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/$function" .
	printf '[placement]\nwarm = { fra = 1, ams = 1, lon = 1 }\n' >> "$function/perigee.toml"
done
run_node ams "$old"; join_others "$old"
becomes 3 query ams length node ls
deploy_all ams; check_replicas

step "the old release fills the stores, and makes a backup"
everywhere must_write earlier
sleep 1; EARLIER=$(date -u +%FT%TZ); sleep 1 # the time has whole seconds
for function in "${FUNCTIONS[@]}"; do retry cli ams sql export "$function" main - --dump; echo "$OUT" > "$function.earlier"; done
retry query ams .before sql import shop main shop.earlier; BOOKMARK=$OUT
retry cli ams sql exec shop main 'CREATE TABLE IF NOT EXISTS staged AS SELECT randomblob(700000) FROM items' # too large for one log entry
head -c 1500000 /dev/urandom > large; retry cli ams blob put shop files large large
retry call ams shop '/remind?key=clock&ms=1000'; retry call ams shop '/remind?key=tomorrow&ms=86400000'
retry call ams shop '/due?key=tomorrow'; DUE=$OUT; [ -n "$DUE" ] || fail "the alarm was not set"
check_on fra old
backup() { rm -f old.backup; query ams '(.missing // []) + (.stateless // [])' backup old.backup; }
becomes "[]" backup; cp -r expected backed-up

JUDGING=1
step "all nodes are stopped during writes, and start with the new binary: each has everything"
during_writes upgrade upgrade_all
for node in "${NODES[@]}"; do check_on "$node" "primary-$node"; done
check_undo lon "$BOOKMARK"; check_commands fra
step "a redeploy needs consent, and keeps the data"
refused 'compatibility = "0.10"' cli ams deploy shop --yes --timeout 9m
accept_defaults "${FUNCTIONS[@]}"; deploy_all ams; check_on ams upgraded

step "the new binary restores the old backup on three nodes, with its bundles, history and alarms"
end_all; PIDS=()
mkdir upgraded; mv "${NODES[@]}" expected upgraded/; mv backed-up expected
"$NEW" restore old.backup --region ams --key operator.key --dir ams $(flags ams) > out 2>&1 || fail "restore: $(tail -1 out)"
run_node ams "$NEW"; join_others "$NEW"
check_on fra restored; check_undo fra "$EARLIER"; check_commands ams
step "a redeploy keeps the restored data"
deploy_all ams; check_on fra redeployed
finish
