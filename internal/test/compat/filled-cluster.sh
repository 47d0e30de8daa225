# Shared by way-back.sh and formats-kept.sh. Sourcing this file gives three nodes of a release from 0.7 every kind of store, a
# cell, a continuous backup, an open incident, and a function on V8 with a password, a wildcard and a redirect. From 0.8, they
# also get a Spin application, a static site, a deleted group and a trimmed history. From 0.10, they get Workflow instances,
# a pause and a customer's domain. RELEASE selects the release, by default the last.
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
RELEASE=${RELEASE:-$LATEST}
old=$(release_program "$RELEASE" "$SRC") || exit 2
WEED=${WEED:-$SRC/bin/seaweedfs/bin/weed} FUNCTIONS=(shop club pager) SHARE_CODE=1 PASSWORD=correct-horse-battery LETTERS=
[ -x "$WEED" ] || die "$WEED is not installed"

call() { curl -sSf -m 60 -H "Host: $2.fn.example.com" "http://${IP[$1]}:8080$3"; } # NODE FUNCTION PATH
visit() { curl -sSk -m 60 --resolve "$2:8443:${IP[$1]}" "${@:4}" "https://$2:8443$3"; } # NODE HOST PATH [CURL_FLAG…]
status_of() { visit "$@" / -o /dev/null -w '%{http_code}'; }
as_member() { visit "$1" www.club.example.org "$2" -f -u "member:$PASSWORD"; }
write() { prints ok call "$1" shop "/write?key=$2" && echo "$2" >> expected; } # NODE KEY
lost() { call "$1" shop /read | sort > stored && sort -u expected | comm -23 - stored; }
deploy() { retry cli ams deploy "$1" --rollout all --timeout 9m; }
deploy_all() { local function; for function in "${FUNCTIONS[@]}"; do deploy "$function"; done; }
await_backup() { retry cli ams backup status --wait 2m; }
incidents() { call ams pager / | sed -n "s/^secret_missing $1 //p" | grep .; } # STATE
has_level_11() { is_at_least "$RELEASE" 0.8; }
has_level_13() { is_at_least "$RELEASE" 0.10; }
is_deleted() { query "$1" '.deleted == true' state ls "$2"; } # NODE FUNCTION
is_trimmed() { query "$1" '[.objects[].history_bytes // 0] | max | . > 0 and . <= 1048576' state ls diary; }

configure() { # NODE
	cat >> "$1/node.toml" <<- END
		trial_time = "100ms"
		acme_dns_resolvers = ["${IP[$1]}:5300"] # nothing listens there, so a domain's check stays on this machine
		s3_services = [{ name = "vault", region = "fra", endpoint = "$ENDPOINT", bucket = "media", prefix = "perigee", credentials = "$WORK/s3/credentials" }]
		${SANDBOX:+containers.socket = '$WORK/sandbox/socket'}
	END
}

# check_on NODE LETTER makes the node the primary, writes through every node, and compares everything. The letters must ascend.
check_on() {
	local node
	await_replicas; retry is_primary_or_moves shop "$1"; retry is_primary_or_moves club "$1"
	LETTERS+=$2; retry as_member "$1" "/send?key=$2"
	for node in "${NODES[@]}"; do
		retry write "$node" "$2-$node"
		expect "" lost "$node"
		becomes "$LETTERS" as_member "$node" /done
		expect 401 status_of "$node" www.club.example.org
		expect 308 status_of "$node" old.example.org
	done
	expect "$DUE" call "$1" shop '/due?key=lobby'
	if has_level_11; then check_level_11 "$@"; fi
	if has_level_13; then check_level_13 "$@"; fi
}

# check_level_11 NODE LETTER is the part of check_on for the formats of release 0.8. The primary must trim the history.
check_level_11() {
	local node
	retry is_primary_or_moves spin "$1"; retry is_primary_or_moves diary "$1"
	retry visit "$1" spin.fn.example.com /state -f -d "$2"
	expect "$LETTERS" call "$1" diary "/?write=$2"
	becomes true is_trimmed "$1"
	for node in "${NODES[@]}"; do
		expect "$LETTERS" call "$node" spin /list
		expect "<h1>About</h1>" call "$node" pages /closed
		becomes true is_deleted "$node" gone
	done
}

# check_level_13 NODE LETTER is the part of check_on for the formats of release 0.10. The Workflow instance notes each letter in
# a step, so a step that runs again shows as a repeated letter.
check_level_13() {
	retry is_primary_or_moves relay "$1"
	retry cli "$1" workflow event relay letters first letter --data "\"$2\""
	becomes "$LETTERS" call "$1" relay /
	expect '["www.customer.example"]' query "$1" 'map(.host)' domain ls relay
	retry cli "$1" cron ls relay
	grep -q paused <<< "$OUT" || fail "the schedule is not paused: $OUT"
}

# deploy_with_bucket FUNCTION KEY deploys a function, and stores a key.
deploy_with_bucket() {
	mkdir -p "$1"; cp "$HERE/testdata/fn/env.wasm" "$1/"
	printf 'name = "%s"\nwasm = "env.wasm"\n[state.kv]\n' "$1" > "$1/perigee.toml"
	deploy "$1"; retry cli ams state put "$1" kv "$2" value
}

# delete_group FUNCTION removes a function with its data, and waits until the nodes have deleted its group.
delete_group() { retry cli ams rm "$1" --data --yes; becomes true is_deleted ams "$1"; }

# check_reuse FUNCTION requires that a function has only the data that was stored after its group was deleted.
check_reuse() {
	expect value cli lon state get "$1" kv new
	refused "has no value" cli lon state get "$1" kv old
}

step "the old release creates three nodes and deploys the functions"
mkdir s3; compile s3/server s3.go
s3/server "$WEED" "$WORK/s3" > s3/endpoint & PIDS+=($!)
cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop" "$HERE/testdata/fn/${COMMIT[0.7]}/"{club,pager} .
if has_level_11; then
	FUNCTIONS+=(spin pages diary)
	cp -r "$HERE/testdata/fn/${COMMIT[0.8]}/"{projects/spin,projects/pages,diary} .
	: > spin/perigee.toml; sed -i '/^\[env\]/,$d' pages/perigee.toml # these settings are for behaviour-kept.sh
fi
if has_level_13; then
	FUNCTIONS+=(relay)
	cp -r "$HERE/testdata/fn/${COMMIT[0.10]}/relay" .
fi
start_v8 "$old"
[ -n "$SANDBOX" ] || sed -i '/^runtime/d' club/perigee.toml
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
retry grep http s3/endpoint; ENDPOINT=$OUT
configure ams; run_node ams "$old"
for node in fra lon; do
	retry query ams .token token create --region $node
	retry "$old" cluster join "$OUT" --dir $node $(flags $node)
	configure $node; run_node $node "$old"
done
becomes 3 query ams length node ls
retry cli ams backup enable vault --secrets
cli ams secret set club PASSWORD --dir club <<< "$PASSWORD" > out 2>&1 || fail "secret set: $(cat out)"
deploy_all

step "the old release fills the stores, and reports an incident"
mkdir broken; cp "$HERE/testdata/fn/env.wasm" broken/
printf 'name = "broken"\nwasm = "env.wasm"\nsecrets = ["KEY"]\n' > broken/perigee.toml
cli ams secret set broken KEY --dir broken <<< value > out 2>&1 || fail "secret set: $(cat out)"
deploy broken; retry cli ams secret rm broken KEY --yes
retry is_primary_or_moves shop ams; retry write ams earlier
retry cli ams objects move shop Room lobby lon-1
retry call ams shop '/remind?key=lobby&ms=86400000'
retry call ams shop '/due?key=lobby'; DUE=$OUT; [ -n "$DUE" ] || fail "the alarm was not set"
if has_level_11; then
	for function in gone reused; do deploy_with_bucket $function old; done
	for function in gone reused; do delete_group $function; done
fi
if has_level_13; then
	retry cli ams workflow run relay letters --id first
	retry cli ams cron pause relay
	retry cli ams domain add relay www.customer.example
fi
check_on ams a
retry incidents started; INCIDENT=$OUT
JUDGING=1
