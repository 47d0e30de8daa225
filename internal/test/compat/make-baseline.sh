#!/bin/bash
# make-baseline.sh FOLDER [CHECKOUT] fills two nodes of release OLD with every kind of data and saves their responses in
# FOLDER/expected. It then stops fra-1 and kills wdc-1. CHECKOUT (default: the current directory) must have commit OLD.
. "$(dirname "$0")/lib.sh"
[ $# -ge 1 ] || die "usage: make-baseline.sh FOLDER [CHECKOUT]"
mkdir -p "$1"; B=$(cd "$1" && pwd)
old=$(old_program "${2:-$PWD}")
WORK=$B/scratch; scratch
trap end_all EXIT
P=$old/perigee
mkdir -p "$B/fra" "$B/wdc" "$B/expected" "$B/fn"

"$P" cluster init --region fra --dir "$B/fra" --domain fn.example.com --http "$NET.1:8080" --https "$NET.1:8443" --admin-http "$NET.1:9443" --listen "$NET.1:7443" --advertise "$NET.1:7443"
start "$P" "$B/fra"
p() { "$P" --config "$B/fra/node.toml" "$@"; }
token=$(p token create --region wdc | grep -o 'pgt1_[^ ]*' | head -1)
start "$P" "$B/wdc" --join "$token" --http "$NET.2:8080" --https "$NET.2:8443" --admin-http "$NET.2:9443" --listen "$NET.2:7443" --advertise "$NET.2:7443"

fn() { # NAME GREETING, more of the manifest on standard input
	mkdir -p "$B/fn/$1"; cp "${MODULE:-$HERE/testdata/fn/env.wasm}" "$B/fn/$1/f.wasm"
	{ printf 'name = "%s"\nwasm = "f.wasm"\n' "$1"; cat; printf '\n[env]\nGREETING = "%s"\n%s\n' "$2" "${3:-}"; } > "$B/fn/$1/perigee.toml"
}
for n in one two three; do fn many "$n" < /dev/null; p deploy "$B/fn/many" --rollout all --timeout 3m; done
p rollback many
fn pinned pinned <<< $'[placement]\npin = ["fra"]'; p deploy "$B/fn/pinned" --rollout all --timeout 3m
fn apart apart < /dev/null; p deploy "$B/fn/apart" --rollout all --timeout 3m; p placement set apart --pin wdc --timeout 3m
fn secret hush <<< 'secrets = ["API_KEY"]'; printf 's3cret-of-2026' | p secret set secret API_KEY --dir "$B/fn/secret"; p deploy "$B/fn/secret" --rollout all --timeout 3m
fn routed routed <<< $'[[route]]\nhost = "www.example.org"\npath = "/shop"'; p deploy "$B/fn/routed" --rollout all --timeout 3m
fn cached cached 'CACHED = "public, max-age=600"' <<< $'[cache]\nenabled = true'; p deploy "$B/fn/cached" --rollout all --timeout 3m
# Deploy a module built with the old guest package. The old release may time out compiling it on a busy machine.
MODULE=$old/promise.wasm fn golang go < /dev/null
for n in 1 2 3 4 5 6; do
	if p deploy "$B/fn/golang" --rollout all --wait 1 --timeout 3m; then break; fi
	[ $n -lt 6 ] || echo "skipping golang: this machine is too slow or too busy to compile it"
	sleep $((n * 3))
done
fn gone gone < /dev/null; p deploy "$B/fn/gone" --rollout all --timeout 3m; p rm gone
"$P" login "$(p key create --functions 'many*' | grep -o 'pgt1_[^ ]*' | head -1)" # a user with a scoped key

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=www.example.org -addext subjectAltName=DNS:www.example.org \
	-keyout "$B/fn/www.key" -out "$B/fn/www.pem" 2>/dev/null
p cert import www.example.org "$B/fn/www.pem" "$B/fn/www.key"

for i in $(seq 20); do
	get 1 many.fn.example.com "/$i"; get 2 many.fn.example.com "/$i"; get 1 apart.fn.example.com "/$i"; get 2 secret.fn.example.com "/$i"
done > /dev/null
p backup "$B/old.backup"
sleep 1
"$HERE/snapshot.sh" "$P" "$B/fra/node.toml" "$B/expected"
end "$B/wdc" KILL
end "$B/fra"
rm -rf "$B/scratch"
du -sh "$B"
