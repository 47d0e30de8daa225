#!/bin/bash
# behaviour-kept.sh [CHECKOUT] deploys the projects in testdata/projects with a release, and records their answers. They must
# answer the same after the node is upgraded to CHECKOUT/bin/perigee, and those of the last release also after a redeploy.
# RELEASE selects the release, by default the last. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
RELEASE=${RELEASE:-$LATEST} ORIGIN=${IP[ams]}:9000 SHARE_CODE=1
old=$(release_program "$RELEASE" "$SRC") || exit 2

# These headers differ between requests, or depend on when a body is flushed. Programs echo request headers in the
# same form.
IGNORED='date|last-modified|perigee-receipt|perigee-request-id|cf-ray|traceparent|content-length|transfer-encoding|vary'
# Release 0.4 withheld the client's address in this header from most languages, which was a fault.
[ "$RELEASE" != "${COMMIT[0.4]}" ] || IGNORED+='|cf-connecting-ip'
# On V8, release 0.7 sent Go's user agent, which no program had asked for.
[ "$RELEASE" != "${COMMIT[0.7]}" ] || IGNORED+='|user-agent'
# A security fix of 0.4 gives JavaScript verified values in these headers, which its libraries trust.
[ "$RELEASE" != "${COMMIT[0.3]}" ] || IGNORED+='|cf-ipcountry|x-real-ip|x-vercel-forwarded-for'

# ask PROJECT PATH [CURL_FLAG…] prints the response that a client behind a trusted proxy gets. Only /error may fail.
ask() {
	local status
	status=$(curl -sS -m 60 -D head -o body -w '%{http_code}' --interface "${IP[ams]}" -H "Host: $1.fn.example.com" \
		-H 'X-Forwarded-For: 203.0.113.9' -H 'CF-Connecting-IP: 203.0.113.9' "${@:3}" "http://${IP[ams]}:8080$2") || return 1
	echo "> $*"
	if [ "$2" = /error ]; then echo "$status"; [ "$status" != 503 ]; return; fi
	{ sort head; cat body; echo; } | tr -d '\r' | grep -aviE "^($IGNORED):|^$" | sed -E 's/\b[0-9a-f]{16}\b/REQUEST-ID/'
	[[ $status != 5* ]]
}

# ask_own_paths PROJECT asks for the paths in the project's paths.txt. The release must answer with the status on each line.
ask_own_paths() {
	local status path
	[ -e "projects/$1/paths.txt" ] || return 0
	while read -r status path; do
		ask "$1" "$path" || return 1
		[ -n "$JUDGING" ] || grep -q "^HTTP/1.1 $status " head || { echo "$path: expected status $status" >&2; return 1; }
	done < "projects/$1/paths.txt"
}

answers() { # PROJECT
	ask_own_paths "$1" && ask "$1" / &&
		ask "$1" '/caf%C3%A9/a%2Fb?x=1&x=2&y=a+b' -H 'Cookie: a=1; b=2' -H 'X-Twice: 1' -H 'X-Twice: 2' &&
		ask "$1" /echo -H 'Content-Type: application/json' -d '{"tea": "grün"}' &&
		ask "$1" /outbound && ask "$1" /outbound -d tea=1 &&
		ask "$1" /state && ask "$1" /state -d tea &&
		ask "$1" /call && ask "$1" /queue -d tea &&
		ask "$1" /error
}

is_old_release_starved() { [ -z "$JUDGING" ] && grep -q 'start: still running after' out; }

# deploy_all LABEL deploys a new revision of each project, and notes whether that ran the release line of a Procfile.
deploy_all() {
	local project retries=0
	: > origin.log
	for project in $(ls projects); do
		sed -i "s/^DEPLOY = .*/DEPLOY = \"$1\"/" "projects/$project/perigee.toml"
		until cli ams deploy "projects/$project" --rollout all --timeout 9m > out 2>&1; do
			is_old_release_starved && [ $((retries += 1)) -le 5 ] || fail "$project is refused: $(tail -3 out)"
		done
	done
	RELEASE_RUNS=$(grep -c /seed origin.log || true)
}

# add_v8 copies the Worker to run it on V8, if the kernel can.
add_v8() {
	start_v8 "$old"
	[ -n "$SANDBOX" ] || return 0
	cp -r projects/worker projects/v8
	sed -i 's/"worker"/"v8"/; s/"notes"/"v8-notes"/' projects/v8/*.toml
	sed -i '1a runtime = "v8"' projects/v8/perigee.toml
	sed -i 's/++count/count/' projects/v8/index.ts # requests share their globals, so a retry would change the count
}

record() { # DIRECTORY
	local project
	mkdir "$1"; echo "the release line ran $RELEASE_RUNS times" > "$1/deploy"
	for project in $(ls projects); do retry answers "$project"; echo "$OUT" > "$1/$project"; done
}
compare() { record "$1"; diff -r -U 0 -F '^> ' released "$1" > differences || fail "the answers differ:"$'\n'"$(head -100 differences)"; }

step "$RELEASE deploys the projects, and they answer"
cp -r "$HERE/testdata/projects" .
for release in "${RELEASES[@]}"; do # these projects need that release
	if [ -d "$HERE/testdata/fn/$release/projects" ] && is_at_least "$RELEASE" "${VERSION[$release]}"; then cp -r "$HERE/testdata/fn/$release/projects" .; fi
done
cp "$SRC/node/devcluster/testdata/spin.wasm" projects/rust/; cp "$SRC/runtime/abi/cgi/testdata/upper.wasm" projects/cgi/
if is_at_least "$RELEASE" 0.7; then add_v8; fi
sed -i "s/ORIGIN/$ORIGIN/" projects/*/perigee.toml
HOME=$REAL_HOME python3 "$HERE/testdata/origin.py" "${IP[ams]}" 9000 2>> origin.log & PIDS+=($!)
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
printf 'outbound_allow = ["%s"]\ntrusted_proxies = ["%s"]\ntrial_time = "100ms"\n' "$ORIGIN" "${IP[ams]}" >> ams/node.toml
[ -z "$SANDBOX" ] || echo "containers.socket = '$WORK/sandbox/socket'" >> ams/node.toml
run_node ams "$old"; retry curl -sf "http://$ORIGIN/"
deploy_all released; record released
for project in worker server lambda wsgi go; do grep -q 'the origin got GET' released/$project || fail "$project does not reach its origin"; done
[ ! -d projects/spin ] || grep -q 'the origin got POST' released/spin || fail "spin does not reach its origin"
# The queues of 0.3 took messages without their owner's consent, which must end with the upgrade.
[ "$RELEASE" != "${COMMIT[0.3]}" ] || sed -i '/^> worker \/queue/,/^> /s/202 Accepted/403 Forbidden/' released/worker

JUDGING=1
step "the answers of $RELEASE are kept after the node's upgrade"
[ "$RELEASE" = "$LATEST" ] || upgrade_sandbox
upgrade_after TERM ams; compare upgraded
if [ "$RELEASE" = "$LATEST" ]; then
	step "the answers of $RELEASE are kept after a redeploy"
	# Like CPython's, urllib now closes its connections.
	sed -i '/^> wsgi \/outbound/,/^> wsgi \/state/s/^accept-encoding: .*/&\nconnection: close/' released/wsgi
	deploy_all again; compare redeployed
fi
finish
