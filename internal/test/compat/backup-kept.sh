#!/bin/bash
# backup-kept.sh [CHECKOUT] gives three nodes of release 4c325e3c a container, cells, an undo point, signed URLs and a
# continuous backup. It upgrades them to CHECKOUT/bin/perigee during writes, and then restores the backup
# that both versions have written. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "${COMMIT[0.5]}" "$SRC") || exit 2
WEED=${WEED:-$SRC/bin/seaweedfs/bin/weed} FUNCTIONS=(shop chat) SHARE_CODE=1
[ -x "$WEED" ] || die "$WEED is not installed"

make_box() {
	mkdir -p box/app image; cp "$HERE/testdata/fn/${COMMIT[0.5]}/box/perigee.toml" box; echo added > box/app/file
	compile image/box "testdata/fn/${COMMIT[0.5]}/box/main.go"
	tar -C image -cf image/layer.tar box
	jq -n --arg arch "$(go env GOARCH)" --arg id "sha256:$(sha256sum < image/layer.tar | cut -c-64)" \
		'{os: "linux", architecture: $arch, rootfs: {type: "layers", diff_ids: [$id]}}' > image/config.json
	echo '[{"Config": "config.json", "Layers": ["layer.tar"]}]' > image/manifest.json
	tar -C image -cf box/image.tar manifest.json config.json layer.tar
}

# start_cluster BINARY starts ams, whose directory exists, and joins the other nodes.
start_cluster() {
	local node
	for node in ams fra lon; do
		if [ $node != ams ]; then
			retry query ams .token token create --region $node
			retry "$1" --json cluster join "$OUT" --dir $node $(flags $node)
			expect "$node-1 $node" jq -r '"\(.node) \(.region)"' <<< "$OUT"
		fi
		cat >> "$node/node.toml" <<- END
			trial_time = "100ms"
			s3_services = [{ name = "vault", region = "fra", endpoint = "$ENDPOINT", bucket = "media", prefix = "perigee", credentials = "$WORK/s3/credentials" }]
			${SANDBOX:+containers.socket = '$WORK/sandbox/socket'}
		END
		run_node $node "$1"
	done
	becomes 3 query ams length node ls
}

# call NODE FUNCTION PATH [CURL_FLAG…] runs the function on that node.
call() { curl -sSf -m 60 -H "Host: $2.fn.example.com" -H "Perigee-Prefer-Region: $1" "${@:4}" "http://${IP[$1]}:8080$3"; }
status_of() { call "$@" -o /dev/null -w '%{http_code}' || true; }
write() { prints ok call "$1" shop "/write?key=$2" && echo "$2" >> expected; } # NODE KEY
lost() { call "$1" shop /read | sort > stored && sort -u expected | comm -23 - stored; }
deploy_all() { local function; for function in "${FUNCTIONS[@]}"; do retry cli "$1" deploy "$function" --rollout all --timeout 9m; done; }
sign() { retry query "$1" .path blob sign shop files "${@:2}" --expires 24h; }
await_backup() { becomes '["vault",null]' query "$1" '[.destinations[].service, .uncovered]' backup status --wait 2m; }

# verify BINARY SOURCE [FLAG…] requires that a backup has intact data of the functions with cells.
verify() {
	retry run_program "$1" --config ams/node.toml --key operator.key backup verify "${@:2}" --region ams
	grep -q "^$CELL " <<< "$OUT" && grep -q '^chat@1001 ' <<< "$OUT" || fail "the backup lacks a cell: $OUT"
}

# check_data LETTER writes through every node, and compares everything. The letters must ascend.
check_data() {
	local node
	LETTERS+=$1
	for node in "${NODES[@]}"; do
		retry write "$node" "$1-$node"
		expect "" lost "$node"
		expect "$LETTERS" call "$node" chat "/eu/$1"
		[ -z "$SANDBOX" ] || check_box "$node"
	done
	expect "$CELL true" query ams '"shop@\(.cell) \(.fixed)"' objects show shop Room lobby
	expect "$DUE" call lon shop '/due?key=lobby'
}
describe_box() { call "$1" box '/caf%C3%A9?a=b' | sort > described && grep -qxF "Perigee-Region [$1]" described; }
check_box() {
	retry describe_box "$1"
	[ -n "$JUDGING" ] || cp described "box.$1"
	expect "" comm -23 "box.$1" described
	expect kept call "$1" box /store/notes.state/note
	expect kept call "$1" box /store/files.blob/note
}

# check_urls NODE uses the old release's signed URLs, and one that NODE signs now, at every gateway.
check_urls() {
	local node fresh
	sign "$1" uploaded; fresh=$OUT
	for node in "${NODES[@]}"; do
		expect earlier call "$node" shop "$DOWNLOAD"
		retry call "$node" shop "$UPLOAD" -X PUT -d "$LETTERS-$node"
		expect "$LETTERS-$node" call "$node" shop "$fresh"
		becomes 403 status_of "$node" shop "$REVOKED"
	done
}

# check_on NODE LETTER makes the node the primary, so that it serves its own copy and continues the backup.
check_on() {
	await_replicas; retry is_primary_or_moves shop "$1"
	check_data "$2"; check_urls "$1"; await_backup "$1"
}

# goes_back COMMAND… requires that a command returns the database to its earlier version, and then undoes that.
goes_back() {
	local undo
	retry curl -sSf --unix-socket ams/data/admin.sock http://perigee/v1/sql/shop/main/bookmark; undo=$(jq -r . <<< "$OUT")
	retry "$@"
	expect "$(cat earlier.sql)" cli ams sql export shop main - --dump
	retry cli ams sql restore shop main "$undo"
	expect "" lost ams
}

# check_undo_point finds the old release's undo point by its position, because a restore changes a bookmark's first half.
check_undo_point() {
	retry query ams ".undo_points[].bookmark | select(endswith(\"-${UNDO_POINT#*-}\"))" sql history shop main
	[ -n "$OUT" ] || fail "the undo point $UNDO_POINT is not listed"
	goes_back cli ams sql restore shop main "$OUT"
}

step "the old release creates three nodes and deploys the functions"
mkdir s3; compile s3/server s3.go
s3/server "$WEED" "$WORK/s3" > s3/endpoint & PIDS+=($!)
start_sandbox_if_supported "$old"
if [ -n "$SANDBOX" ]; then FUNCTIONS+=(box); make_box; fi
cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop" .; cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/cells" chat
printf 'name = "chat"\nsource = "index.js"\n[objects.Room]\nbindings = ["ROOMS"]\n' > chat/perigee.toml
for function in "${FUNCTIONS[@]}"; do printf '[placement]\nwarm = { fra = 1, ams = 1, lon = 1 }\n' >> "$function/perigee.toml"; done
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
retry grep http s3/endpoint; ENDPOINT=$OUT
start_cluster "$old"
retry query ams .fingerprint backup enable vault --retention 30d; FINGERPRINT=$OUT
deploy_all ams

step "the old release fills the stores, signs URLs and makes backups"
retry is_primary_or_moves shop ams
retry write ams earlier
retry query ams .cell objects move shop Room lobby lon-1; CELL=shop@$OUT
retry call ams shop '/remind?key=lobby&ms=86400000'
retry call ams shop '/due?key=lobby'; DUE=$OUT; [ -n "$DUE" ] || fail "the alarm was not set"
[ -z "$SANDBOX" ] || for store in notes.state files.blob; do retry call ams box /store/$store/note -X PUT -d kept; done
sign ams earlier; REVOKED=$OUT; retry cli ams blob revoke-urls shop files
sign ams earlier; DOWNLOAD=$OUT
sign ams uploaded --method PUT --max-size 1KiB; UPLOAD=$OUT
LETTERS=; check_data a; check_urls ams
retry cli ams sql export shop main - --dump; echo "$OUT" > earlier.sql
retry query ams .before sql import shop main earlier.sql; UNDO_POINT=$OUT
await_backup ams
sleep 1; EARLIER=$(date -u +%FT%TZ); sleep 1 # the time has whole seconds
backup() { rm -f old.backup; query ams '(.missing // []) + (.stateless // [])' backup old.backup; }
becomes "[]" backup
await_replicas

JUDGING=1
step "all nodes are stopped during writes, and the new binary continues the backup"
writing_everywhere upgrade upgrade_all
check_on ams b; check_undo_point
step "the new release deploys the projects again"
accept_defaults "${FUNCTIONS[@]}"; deploy_all ams
[ -z "$SANDBOX" ] || expect '[]' query ams '["runtime", "limits", "users"] - keys' sandbox --check --socket "$WORK/sandbox/socket"
check_on fra d; goes_back cli ams sql restore shop main "$UNDO_POINT"
expect "$FINGERPRINT 30" query ams '"\(.fingerprint) \(.destinations[0].retention_ms / 86400000)"' backup status

step "a database and a function with cells are restored from the old release's backups"
verify "$NEW" old.backup; verify "$NEW" s3:vault --at "$EARLIER"
goes_back cli ams restore s3:vault --at "$EARLIER" --function shop --store main --yes
retry cli ams restore old.backup --function chat --yes
LETTERS=a; check_data e; await_backup ams

step "the cluster is restored from the backup that both versions have written"
verify "$NEW" s3:vault
for node in "${NODES[@]}"; do end "$node" KILL 2> /dev/null; done
mkdir upgraded; mv "${NODES[@]}" upgraded/
"$NEW" restore s3://media/perigee --endpoint "$ENDPOINT" --credentials s3/credentials --region ams --key operator.key --dir ams $(flags ams) > out 2>&1 ||
	fail "restore: $(tail -3 out)"
start_cluster "$NEW"
check_data f; check_undo_point
becomes 403 status_of ams shop "$DOWNLOAD" # a restore ends signed URLs
[ -z "$SANDBOX" ] || expect "one two" cli ams run box -- one two
finish
