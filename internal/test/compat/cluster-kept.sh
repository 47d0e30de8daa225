#!/bin/bash
# cluster-kept.sh [CHECKOUT] fills three nodes of release 380a7d85 with the functions in testdata/fn/380a7d85/cluster. It
# upgrades them to CHECKOUT/bin/perigee during writes, and then restores the old release's backup.
# It stops at the first fault. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.3]}" "$SRC") || exit 2
FIXTURES=$HERE/testdata/fn/${COMMIT[0.3]}/cluster BEGAN=$(date -u +%FT%TZ) SHARE_CODE=1

ci() { PERIGEE_CREDENTIAL=$CREDENTIAL timeout 600 "$@"; }

# request NODE FUNCTION [CURL_FLAG…] prints the status and the body. It fails if the request is worth repeating.
request() {
	local got; got=$(curl -sS -m 60 -H "Host: $2.fn.example.com" -w '%{http_code}' "${@:3}" "http://${IP[$1]}:8080/") || return 1
	echo "${got: -3} ${got:0:-3}"
	[[ ${got: -3} != 5* && ${got: -3} != 429 ]]
}
# relay NODE FUNCTION METHOD HOST/PATH [BODY] has the function send a request to HOST.internal.
relay() { request "$1" "$2" -H "Relay: $3 http://${4%%/*}.internal/${4#*/}" --data-binary "${5:-}"; }
status_of() { local got; got=$("$@") && echo "${got:0:3}"; }

# project FUNCTION [GREETING] writes the directory fn/FUNCTION.
project() { mkdir -p "fn/$1"; cp relay.wasm "fn/$1/"; sed "s/REVISION/${2:-}/" "$FIXTURES/$1.toml" > "fn/$1/perigee.toml"; }
set_secrets() { retry set_secret shop-secret; retry set_secret staging-secret --env staging; }
set_secret() { printf %s "$1" | cli ams secret set shop API_KEY --dir fn/shop "${@:2}"; }

# redeploy_sender BINARY GREETING deploys signup with the CI credential.
redeploy_sender() {
	local node
	project signup "$2"
	[ -z "$JUDGING" ] || accept_defaults fn/signup
	retry ci "$1" deploy fn/signup --rollout all --timeout 5m
	for node in "${NODES[@]}"; do becomes "200 $2:" request $node signup; done
	send ams signup mail.mailer "deployed-$2"
}

# send NODE FUNCTION QUEUE.RECEIVER TEXT sends a message and waits for its delivery.
send() {
	local queue=$3; [ "${3#*.}" != "$2" ] || queue=${3%.*}
	expect 202 status_of relay "$1" "$2" POST "$queue.queue/" "$4"
	echo "$4" >> "expected/${3#*.}.seen"
	becomes "$4" cli "$1" state get "${3#*.}" seen "$4"
}

# change LABEL writes through each node, reads each value through all nodes, and sends to every queue.
change() {
	local node reader key
	for node in "${NODES[@]}"; do
		key=$1-$node
		expect "204 " relay $node shop PUT "carts.state/$key" "$key"; echo "$key" >> expected/shop.carts
		for reader in "${NODES[@]}"; do expect "200 $key" relay $reader shop GET "carts.state/$key"; done
		expect "204 " relay $node shop-staging PUT "carts.state/staging-$key" "staging-$key"; echo "staging-$key" >> expected/shop-staging.carts
		send $node shop orders.shop "$key"
		send $node shop refunds.billing "$key"
		send $node signup mail.mailer "$key"
	done
}

# write_until_stopped writes and sends through all nodes, and records what was acknowledged.
write_until_stopped() {
	local node key n=0
	until [ -e stop ]; do
		for node in "${NODES[@]}"; do
			key=during-$1-$((n += 1))
			[ "$(status_of relay $node shop PUT "carts.state/$key" "$key")" != 204 ] || echo "$key" >> expected/shop.carts
			[ "$(status_of relay $node shop POST orders.queue/ "$key")" != 202 ] || echo "$key" >> expected/shop.seen
			sleep 0.2
		done
	done 2> /dev/null
}
# during_writes LABEL COMMAND… runs a command, with acknowledged writes before and after it.
during_writes() {
	local writer
	rm -f stop; write_until_stopped "$1" & writer=$!; PIDS+=("$writer")
	more_writes; "${@:2}"; more_writes
	touch stop; wait "$writer"
}
more_writes() { retry has_lines expected/shop.carts $(($(wc -l < expected/shop.carts) + 3)); }

make_primary() { # NODE
	local function
	for function in shop mailer; do retry is_primary_or_moves $function "$1"; done
}

# lost NODE FUNCTION BUCKET prints the expected keys that are missing or wrong. Each key is its own value.
lost() {
	cli "$1" state export "$2" "$3" | jq -r 'select(.key == (.value // (.base64 | @base64d))) | .key' | sort > exported &&
		sort -u "expected/$2.$3" | comm -23 - exported
}
# missing_from FILE COMMAND… prints the objects in FILE's list that the command's list lacks. Added keys are allowed.
missing_from() {
	"${@:2}" | jq -c --slurpfile old "$1" '. as $new | $old[0] | map(select(. as $o | any($new[]; . as $n | all($o | keys[]; $n[.] == $o[.])) | not))'
}
changes() { query "$1" .changes history --limit 0; }
delayed() { query "$1" . queue peek shop orders -n 100; }
dead() { query "$1" . queue peek shop held --dead; }
assignments() { local user; for user in $(seq 20); do request "$1" shop -H "X-User: $user" || return 1; done; }
splits_clients() { assignments "$1" > assigned && grep -q live: assigned && grep -q candidate: assigned; }
traffic() { curl -sSf -m 60 --unix-socket "$1/data/admin.sock" "http://perigee/v1/traffic?function=counted&from=$BEGAN" | jq -c '[.total.requests, .total.status_2xx, (.nodes[].missing // empty)]'; }

check_replicas() {
	local function
	for function in shop shop-staging billing mailer; do
		becomes '["majority",3]' query ams ".homes[\"$function\"].replication | [.guarantee, (.replicas | map(select(.current)) | length)]" state ls $function
	done
}

# check_data compares everything that a backup contains, through every node.
check_data() {
	local node function
	for node in "${NODES[@]}"; do
		becomes "200 staging:staging-secret" request $node shop-staging
		becomes "200 billing:" relay $node shop GET billing/
		becomes "200 mailer:" relay $node shop-staging GET mailer/
		expect 403 status_of relay $node signup GET billing/
		expect 404 status_of request $node billing
		expect 404 status_of relay $node shop-staging GET carts.state/old-fra
		for function in shop shop-staging; do expect "" lost $node $function carts; done
		for function in shop billing mailer; do becomes "" lost $node $function seen; done # messages may still be waiting
		expect "[]" missing_from delayed.json delayed $node
		expect "[]" missing_from dead.json dead $node
		becomes "[]" missing_from history.json changes $node
	done
	check_replicas
}

# check_cluster also compares the split and the traffic statistics, which a restore does not keep.
check_cluster() {
	local node
	check_data
	for node in "${NODES[@]}"; do
		becomes '["running",50]' query $node '[.split.state, .split.percent]' split shop
		becomes "$(cat assigned)" assignments $node
		becomes "$TRAFFIC" traffic $node
	done
}

check_scope() {
	project mailer; accept_defaults fn/mailer
	if ci "$NEW" deploy fn/mailer > out 2>&1 || ! grep -q signup out; then fail "the CI credential's scope did not refuse a deploy of mailer: $(tail -1 out)"; fi
}

# allow_senders gives the consent that a queue needs for messages from other functions, and that release 0.3 did not ask for.
allow_senders() {
	project mailer; echo 'allowed_senders = { mail = ["signup"] }' >> fn/mailer/perigee.toml
	project billing; echo 'allowed_senders = { refunds = ["shop"] }' >> fn/billing/perigee.toml
	accept_defaults fn/{mailer,billing}
	for function in mailer billing; do retry cli ams deploy fn/$function --rollout all --timeout 5m; done
}

retry_dead_letter() {
	expect "204 " relay ams shop PUT seen.state/open open
	retry is_delivered_or_retried
}
is_delivered_or_retried() { prints dead cli ams state get shop seen dead || { cli ams queue retry shop held; false; }; }

step "the old release creates three nodes and deploys the functions"
(cd "$FIXTURES" && HOME=$REAL_HOME GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -o "$WORK/relay.wasm" relay.go) || fail "relay.go does not build"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .; mkdir expected
run_node ams "$old"; join_others "$old"
becomes 3 query ams length node ls
for function in mailer billing counted; do project $function; retry cli ams deploy fn/$function --rollout all --timeout 5m; done
project shop live; set_secrets
retry cli ams deploy fn/shop --rollout all --timeout 5m
retry cli ams deploy fn/shop --env staging --rollout all --timeout 5m
project shop candidate # with --max-errors 100, the outages below cannot end the split
retry cli ams deploy fn/shop --split 50 --split-key header:X-User --max-errors 100 --timeout 5m
retry query ams .credential key create --ci --name ci --functions signup; CREDENTIAL=$OUT
redeploy_sender "$old" old
check_replicas

step "the old release fills buckets and queues, and makes a backup"
change old
expect 202 status_of relay fra shop POST 'orders.queue/?delay=24h' tomorrow
expect 202 status_of relay fra shop POST held.queue/ dead
becomes '["tomorrow"]' query fra 'map(.text) | unique' queue peek shop orders; retry delayed fra; echo "$OUT" > delayed.json
becomes true query fra 'length > 0' queue peek shop held --dead; retry dead fra; echo "$OUT" > dead.json
becomes true query ams 'any(.changes[]; .key_name == "ci" and .function == "signup")' history; retry changes ams; echo "$OUT" > history.json
becomes running query ams .split.state split shop
retry splits_clients ams
for node in fra lon; do # not ams: its crash loses the minute in progress
	for _ in 1 2 3 4 5; do expect "200 :" request $node counted; done
done
has_counted() { traffic ams | jq -ce 'select(.[1] >= 10 and length == 2)'; }
retry has_counted; TRAFFIC=$OUT
check_cluster
backup() { rm -f old.backup; query ams '(.missing // []) + (.stateless // [])' backup old.backup; }
becomes "[]" backup; cp -r expected backed-up

JUDGING=1
step "all nodes are stopped during writes, and start with the new binary: everything is kept"
during_writes upgrade upgrade_all
check_cluster
step "each node accepts writes and messages as the primary"
allow_senders
for node in "${NODES[@]}"; do make_primary "$node"; change "primary-$node"; done
step "the CI credential keeps its scope"
check_scope; redeploy_sender "$NEW" new
step "the dead letter is delivered, and the candidate is promoted"
retry_dead_letter
retry cli lon promote shop --rollout all
for node in "${NODES[@]}"; do becomes "$(sed s/live/candidate/ assigned)" assignments $node; done

step "the new binary restores the old backup on three nodes: the data is kept, and the split has ended"
end_all; PIDS=()
mkdir upgraded; mv "${NODES[@]}" expected upgraded/; mv backed-up expected
"$NEW" restore old.backup --region ams --key operator.key --dir ams $(flags ams) > out 2>&1 || fail "restore: $(tail -1 out)"
run_node ams "$NEW"; join_others "$NEW"
set_secrets
for node in "${NODES[@]}"; do becomes "$(sed s/candidate/live/ assigned)" assignments $node; becomes "200 old:" request $node signup; done
check_data
step "the restored cluster accepts writes, messages and the CI credential"
allow_senders; change restored; retry_dead_letter
check_scope; redeploy_sender "$NEW" restored
finish
