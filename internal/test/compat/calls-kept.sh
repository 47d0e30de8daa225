#!/bin/bash
# calls-kept.sh [CHECKOUT] passes large RPC values between a function that release ddfab048 has built and one that
# CHECKOUT/bin/perigee has built. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.4]}" "$SRC") || exit 2
SHARE_CODE=1

# deploy BINARY FUNCTION [OTHER] builds and deploys a function that calls the objects of OTHER, or else its own.
deploy() {
	mkdir -p "$2"; cp "$HERE/testdata/fn/${COMMIT[0.4]}/calls/index.js" "$2"
	printf '[limits]\nmemory = "256MiB"\n[objects.Thing]\nallowed_functions = ["*"]\n' > "$2/perigee.toml"
	jq -n --arg name "$2" --arg other "${3:-}" '{
		name: $name, main: "index.js", compatibility_date: "2026-04-01", migrations: [{tag: "v1", new_sqlite_classes: ["Thing"]}],
		durable_objects: {bindings: [{name: "OTHER", class_name: "Thing"} + if $other == "" then {} else {script_name: $other} end]}
	}' > "$2/wrangler.json"
	[ -z "$JUDGING" ] || accept_defaults "$2"
	retry run_program "$1" --config ams/node.toml --key operator.key deploy "$2" --rollout all --timeout 9m
}

# deploy_service BINARY FUNCTION OTHER builds and deploys a function with a service binding to OTHER.
deploy_service() {
	mkdir -p "$2"; cp "$HERE/testdata/fn/${COMMIT[0.4]}/calls/service.js" "$2"
	jq -n --arg name "$2" --arg other "$3" '{name: $name, main: "service.js", services: [{binding: "OTHER", service: $other}]}' > "$2/wrangler.json"
	[ -z "$JUDGING" ] || accept_defaults "$2"
	retry run_program "$1" --config ams/node.toml --key operator.key deploy "$2" --rollout all --timeout 9m
}

call_service() { curl -sSf -m 60 -H "Host: $1.fn.example.com" "http://${IP[ams]}:8080/call"; }

check_calls() {
	local function value direction
	for function in earlier later; do for value in bytes/1 bytes/5 bytes/20 text/5 text/12; do for direction in send receive; do
		expect ok curl -sSf -m 60 -H "Host: $function.fn.example.com" "http://${IP[ams]}:8080/$value/$direction"
	done; done; done
}

step "the old release creates a node and deploys the functions"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"
deploy "$old" later; deploy "$old" earlier later
deploy_service "$old" first second; deploy_service "$old" second first

JUDGING=1
step "on the upgraded node, an old bundle and a new one call each other's objects"
upgrade_after TERM ams
deploy "$NEW" later earlier
check_calls

step "an old bundle calls a new one through a service binding, and a new one asks for a deploy of the old"
deploy_service "$NEW" second first
expect "5 tea RangeError https://shop.example/a" call_service first
refused 500 call_service second
retry grep 'first accepts no RPC calls.*deploy it again' ams/log
deploy_service "$NEW" first second
expect "5 tea RangeError https://shop.example/a" call_service second
finish
