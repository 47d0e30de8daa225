#!/bin/bash
# surface.sh PROGRAM DIR lists the public interface in sorted files in DIR (uses.go covers the Go API): cli.txt (commands
# and flags), http.txt (routes of admin_http), json.txt (keys that --json prints),
# routes.txt (routes of the admin socket).
. "$(dirname "$0")/lib.sh"
P=$1; mkdir -p "$2"; T=$(cd "$2" && pwd)
WORK=; scratch; trap 'end_all; rm -rf "$WORK"' EXIT
unset "${!AWS_@}" "${!RCLONE_@}" "${!DATABASE_@}" "${!LIBSQL_@}" "${!TURSO_@}" # the proxies set these

# These JSON keys depend on the moment. tags.go lists them from their types.
INTERMITTENT=': (.*\.)?(calls|parts|rates|trials?)(\.|$)|^state ls: objects.*history_bytes$|^objects .*memory_bytes$|^deploy --copy-data: (function\.|replication)'

# complete_words prints the candidates of shell completion, which come directly from the command tree.
complete_words() { "$P" __complete "$@" 2> /dev/null | awk -F '\t' 'NF > 1 { print $1 }'; }
walk() { # COMMAND…
	local word
	echo "$*"
	complete_words "$@" - | sed "s/^/$* /"
	for word in $(complete_words "$@" ""); do
		[[ $word = help || $word = -* || $# -ge 3 ]] || walk "$@" "$word"
	done
}
walk | sed 's/^ //' | sort -u > "$T/cli.txt"

N=$WORK/n; mkdir -p "$N" "$WORK/f"
cp "$HERE/testdata/fn/env.wasm" "$WORK/f/f.wasm"
printf 'name = "f"\nwasm = "f.wasm"\nsecrets = ["API_KEY"]\n[placement]\nprefer = ["fra"]\nwarm = { fra = 1 }\n[[route]]\nhost = "www.example.org"\n[env]\nA = "1"\n' > "$WORK/f/perigee.toml"
keys() { # NAME: prints every key path of the JSON on standard input, with [] for list indexes
	jq -r --arg n "$1" '[paths | map(if type == "number" then "[]" else . end) | join(".")] | unique[] | $n + ": " + .' 2>/dev/null || echo "$1: no JSON"
}
q() { timeout 600 "$P" --config "$N/node.toml" "$@" 2>> "$WORK/err"; }
j() { # NAME ARGUMENT…: prints the keys of a command's output, and keeps that output for `last`
	local name=$1; shift
	q --json "$@" > "$WORK/last" || echo "failed: $*: $(tail -1 "$WORK/err")" >&2
	keys "$name" < "$WORK/last"
}
last() { jq -r "$1" "$WORK/last" || true; }
with_state() { # features added in 259d872
	mkdir "$WORK/s"; cp "$HERE/testdata/fn/env.wasm" "$WORK/s/f.wasm"; cp "$HERE/testdata/fn/${COMMIT[0.2]}/stateful.toml" "$WORK/s/perigee.toml"
	printf x | q secret set s HOOK --dir "$WORK/s" >&2 || true
	j deploy deploy "$WORK/s" --rollout all --timeout 9m
	until_ok 300 q state put s carts text hello --type text/plain || true
	printf '\377' | j "state put" state put s carts bytes
	j "state ls" state ls; j "state ls BUCKET" state ls s carts; j "state export" state export s carts
	echo '{"key": "k", "value": "v"}' | j "state import" state import s carts
	send() { curl -sf -m 20 -H 'Host: s.example.org' -H 'Authorization: Bearer queue-key' -H "ce-id: $1" --data-binary "$2" "http://$NET.5:8080/.well-known/perigee/queue/mail?delay=24h"; }
	until_ok 300 send text hello && until_ok 300 send bytes $'\377' || true
	j "queue ls" queue ls; j "queue peek" queue peek s mail; j "queue retry" queue retry s mail; j "queue purge" queue purge s mail; j "queue key" queue key
	until_ok 300 q invoke s || true
	j "cron ls" cron ls; j "cron run" cron run s /nightly; j "trigger test" trigger test s /send; j show show s; j usage usage
	listed() { q --json budget | jq -e 'length > 0'; }; until_ok 300 listed || true # a new budget is listed some seconds later
	j "usage --hours" usage --hours 2; j budget budget; j bill bill --tariff "$HERE/testdata/fn/${COMMIT[0.2]}/tariff.toml"
	for format in csv focus; do q bill --tariff "$HERE/testdata/fn/${COMMIT[0.2]}/tariff.toml" --format $format | sed -n 1p | tr -d '\r"' | tr , '\n' | sed "s/^/bill --format $format: /" || true; done
	j "cert ca" cert ca; j "token ls" token ls; j new new "$WORK/made" --lang ts; j backup backup "$WORK/b2"
}
with_environments() { # features added in 380a7d85
	mkdir "$WORK/w"; cp "$HERE/testdata/fn/env.wasm" "$WORK/w/f.wasm"; cp "$HERE/testdata/fn/${COMMIT[0.3]}/private.toml" "$WORK/w/perigee.toml"
	echo API_KEY=x | j "secret import" secret import w - --dir "$WORK/w"
	j check check "$WORK/w"; j "deploy --dry-run" deploy "$WORK/w" --dry-run; j deploy deploy "$WORK/w" --rollout all --timeout 9m; j show show w
	j "deploy --env" deploy "$WORK/w" --env staging --rollout all --timeout 9m; j show show w --env staging
	j "deploy --preview" deploy "$WORK/w" --timeout 9m --preview topic; j "preview ls" preview ls
	sed -i 's/A = "1"/A = "2"/' "$WORK/w/perigee.toml"
	j "deploy --split" deploy "$WORK/w" --split 10 --split-key header:X-User --split-regions fra --max-errors 50 --timeout 9m
	j split split w 20; j split split w; j ls ls; j promote promote w --rollout all; j "preview rm" preview rm w topic
	j "key create --ci" key create --ci --name ci --functions 'w*' --hosts '*.example.org' --placements eu --accounts shop; j "key ls" key ls
	j history history; j tail tail s --no-follow
}
with_stores() { # features added in ddfab048
	cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop" "$WORK/shop"
	q deploy "$WORK/shop" --rollout all --timeout 9m >&2 || true
	until_ok 300 curl -sf -m 20 -H 'Host: shop.perigee.internal' "http://$NET.5:8080/write?key=a" || true
	until_ok 300 curl -sf -m 20 -H 'Host: shop.perigee.internal' "http://$NET.5:8080/remind?key=lobby&ms=86400000" || true
	echo 'CREATE TABLE later (a);' > "$WORK/shop/migrations/0002_later.sql"
	j "sql migrations ls" sql migrations ls shop main "$WORK/shop/migrations"; j "sql migrations apply" sql migrations apply shop main "$WORK/shop/migrations"
	j "state ls" state ls shop # before the history is erased, which removes its keys
	j "sql ls" sql ls; j "sql exec" sql exec shop main "INSERT INTO items VALUES ('b') RETURNING key"
	echo 'SELECT key FROM items;' | j "sql shell" sql shell shop main
	j "sql export" sql export shop main "$WORK/main.sqlite3"
	q --json sql import shop main "$WORK/main.sqlite3" | tee "$WORK/imported" | keys "sql import" || true
	j "sql restore" sql restore shop main "$(jq -r .before "$WORK/imported")"; j "sql erase-history" sql erase-history shop main
	j "blob put" blob put shop files note.txt "$WORK/imported"; j "blob ls" blob ls shop files; j "blob rm" blob rm shop files note.txt
	j "objects ls" objects ls shop; j "objects ls CLASS" objects ls shop Room; j "objects show" objects show shop Room lobby
	j "objects keys" objects keys shop Room lobby; j "objects sql" objects sql shop Room lobby 'SELECT key FROM items'
	j "objects export" objects export shop Room lobby "$WORK/lobby.sqlite3"; j "objects rm" objects rm shop Room lobby
	# The command run has no JSON of its own. Programs see its output, its exit status and its entries in the history.
	q run shop node task.js 3 | sed 's/^/run: prints /' || echo "run: exits with $?"
	j history history; j "show with stores" show shop; j backup backup "$WORK/b3"
}
with_restores() { # features added in 4c325e3c; backup-kept.sh covers those that need S3 or containers
	until_ok 300 curl -sf -m 20 -H 'Host: shop.perigee.internal' "http://$NET.5:8080/write?key=c" || true
	j "objects cells" objects cells shop; j "objects move" objects move shop Room lobby fra-1
	j "blob sign" blob sign shop files c; j "blob revoke-urls" blob revoke-urls shop files
	j "backup status" backup status; j "backup verify" backup verify "$WORK/b3" --region fra
	j "restore --store DATABASE" restore "$WORK/b3" --function shop --store main --yes; j "sql history" sql history shop main
	j "restore --store BLOBS" restore "$WORK/b3" --function shop --store files --undo-file "$WORK/undo" --yes
	q sql proxy shop main -- env | grep -oE '^(DATABASE|LIBSQL|TURSO)_\w+' | sed 's/^/sql proxy: sets /' || true
	q blob proxy shop files -- env | grep -oE '^(AWS|RCLONE)_\w+' | sed 's/^/blob proxy: sets /' || true
	j "deploy --copy-data" deploy "$WORK/shop" --preview copy --copy-data production --allow-access --timeout 9m
	j "restore --function" restore "$WORK/b3" --function shop --yes; j "restore --resume" restore --resume "$WORK/b3"
	j restore restore "$WORK/b3" --region fra --key "$N/operator.key" --dir "$WORK/restored" --listen $NET.7:7443 --advertise $NET.7:7443
}
with_administration() { # older commands that were first recorded with 4c325e3c
	local key
	printf x | j "secret set" secret set s HOOK --dir "$WORK/s"; j "secret rm" secret rm w API_KEY
	j "region add" region add moon --at 1,2; j types types "$WORK/shop"; j "node run --check" node run --check
	j "token create" token create --region wdc; j "token revoke" token revoke "$(last .id)"
	j "key create" key create; j login login "$(last .token)"; key=$(last .key); j "context use" context use "$(last .context)"
	j "key rename" key rename "$key" renamed; j "key revoke" key revoke "$key"
}
with_drops() { # features added in b8e0c7a2; forks-kept.sh covers those that need S3
	j "backup create" backup create "$WORK/b4"; j version version
	j "restore --drill" restore "$WORK/b4" --drill --region fra --key "$N/operator.key" --dir "$WORK/drill" --listen $NET.8:7443 --advertise $NET.8:7443
	mkdir "$WORK/d"; cp "$HERE/testdata/fn/env.wasm" "$WORK/d/f.wasm"
	printf 'name = "d"\nwasm = "f.wasm"\n[state.notes]\n' > "$WORK/d/perigee.toml"
	q deploy "$WORK/d" --rollout all --timeout 9m >&2 || true
	j "rm --data" rm d --data --yes
}
j "cluster init" cluster init --region fra --dir "$N" --http $NET.5:8080 --https $NET.5:8443 --admin-http $NET.5:9443 --listen $NET.5:7443 --advertise $NET.5:7443 > "$WORK/init"
SOCKET=$(mktemp -u /tmp/compat.XXXXXX.sock) # the scratch directory's path may be too long for a socket
trap 'end_all; rm -rf "$WORK" "$SOCKET"*' EXIT
{ echo "admin_socket = \"$SOCKET\""; grep -v '^admin_socket' "$N/node.toml"; } > "$N/new.toml" && mv "$N/new.toml" "$N/node.toml"
share_code "$P" "$N"
start "$P" "$N" # not in the pipe below: its process id would be lost
{
	cat "$WORK/init"
	printf x | q secret set f API_KEY --dir "$WORK/f" >&2
	j check check "$WORK/f"; j plan plan "$WORK/f"; j deploy deploy "$WORK/f" --rollout all --timeout 9m
	sed -i 's/A = "1"/A = "2"/' "$WORK/f/perigee.toml"; j deploy deploy "$WORK/f" --rollout all --timeout 9m
	j invoke invoke f; sleep 1; j ls ls; j show show f; j usage usage; j logs logs f; j status status; j "node ls" node ls; j "region ls" region ls; j "key ls" key ls; j "cert ls" cert ls; j "secret ls" secret ls f
	j "placement show" placement show f; j "explain placement" explain placement f; j "explain route" explain route https://www.example.org/ --from fra; j what-if what-if --lose fra
	j "token create" token create --region wdc; j "key create" key create; j "context ls" context ls; j "cache purge" cache purge --function f
	j "placement set" placement set f --forbid wdc; j rollback rollback f; j backup backup "$WORK/b"; j "restore --check" restore --check "$WORK/b"; j rm rm f
	with_state
	with_environments
	with_stores
	with_restores
	with_drops
	with_administration
} | sed -E 's/\.[0-9a-f]{12}(\.|$)/.REVISION\1/g; s/\.k[0-9a-f]{16}(\.|$)/.KEY\1/g' | grep -vE "$INTERMITTENT" | sort -u > "$T/json.txt"
for r in /livez /readyz /metrics; do echo "$r $(curl -s -m 5 -o /dev/null -w '%{http_code} %{content_type}' "http://$NET.5:9443$r" | cut -d';' -f1)"; done > "$T/http.txt"
# A route exists if its response differs from that of an unknown path. These requests have no body, and the last one drains the node.
admin() { curl -s -m 60 --unix-socket "$SOCKET" -X "$1" -w '%{http_code}' "http://perigee$2" | tr -d '\0' | tail -c 200 || true; }
bucket=$(q --json state ls s | jq -r '.buckets[] | select(.bucket == "carts") | .id | @uri' || true)
while read -r method path; do
	says=$(admin "$method" "${path/BUCKET-ID/$bucket}")
	[[ $says = *405 || $says = *000 || $says = "$(admin "$method" /v1/never-was)" ]] || echo "$method $path"
done < "$HERE/testdata/surface/routes.txt" > "$T/routes.txt"
wc -l "$T"/*.txt >&2
