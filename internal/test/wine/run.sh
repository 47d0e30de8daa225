#!/usr/bin/env bash
# Usage: run.sh BINARY ZIP WINE [STEP...]
#
# Runs the perigee.exe of a release's ZIP under the Wine in the root directory WINE, beside a node of the Linux
# BINARY. The projects are in a folder with a space and an umlaut, and their files have CRLF.
#
# WINE keeps the Windows installation and the compiled engines between runs.
set -euo pipefail

root=$(realpath "$(dirname "$0")/../../..")
all_steps=(refusals development deployment letter_case revisions)

# These need no build tool. The examples with packages come with them installed.
starters=(js ts python site)
examples=(ai api chat notes hono mail mcp)

main() {
	wine_root=$(realpath "$3")
	work=$(mktemp -d)
	trap 'rm -r "$work"' EXIT

	mkdir "$work/bin" "$work/examples"
	install "$1" "$work/bin/perigee"
	python3 -m zipfile -e "$2" "$work/zip"
	install_for_wine "$work"/zip/*/perigee.exe

	# The namespaces have no network.
	for name in "${examples[@]}"; do
		cp -r "$root/examples/$name" "$work/examples"
		[ ! -e "$work/examples/$name/package.json" ] ||
			npm install --prefix "$work/examples/$name" --silent --ignore-scripts --no-audit --no-fund --no-bin-links
	done

	unshare --mount --net --pid --fork --kill-child --mount-proc \
		env -i PATH="$work/bin:$PATH" HOME="$work/home" XDG_CACHE_HOME="$wine_root/linux-cache" LANG=C.UTF-8 \
		work="$work" wine_root="$wine_root" bash "$0" --in-namespaces "${@:4}"
}

# install_for_wine copies the program with one byte changed. Go sets SIO_UDP_NETRESET on each UDP socket, and Wine 10 refuses
# that option, so the copy sets SIO_UDP_CONNRESET a second time instead.
install_for_wine() {
	python3 - "$1" "$wine_root/perigee.exe" <<-'END'
		import pathlib, sys
		program = pathlib.Path(sys.argv[1]).read_bytes()
		netreset, connreset = bytes.fromhex("bb0f000098"), bytes.fromhex("bb0c000098")  # MOVL $option, BX
		assert program.count(netreset) == 1, "this Go release sets the option in another way"
		pathlib.Path(sys.argv[2]).write_bytes(program.replace(netreset, connreset))
	END
}

run_steps() {
	trap '[ $? = 0 ] || tail -n 25 "$work"/*.log >&2' EXIT
	start_wine
	start_node
	for step in ${*:-${all_steps[*]}}; do
		cd "$projects"
		"check_$step"
		echo "ok: $step (${SECONDS}s)"
	done
}

start_wine() {
	ip link set lo up
	mount --rbind /dev "$wine_root/dev"
	mount -t proc proc "$wine_root/proc"
	mount -t tmpfs tmpfs "$wine_root/tmp"
	export WINEPREFIX=/prefix WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml=;winemenubuilder.exe=d'

	mkdir -p "$wine_root$WINEPREFIX"
	rm -f "$wine_root$WINEPREFIX/wineserver" # it names a directory in the last run's /tmp
	chroot "$wine_root" /usr/lib/wine/wineserver64 --persistent
	(cd "$wine_root" && wine wineboot >"$work/wineboot.log" 2>&1) || fail "Wine does not start"

	profile=$wine_root$WINEPREFIX/drive_c/users/root
	projects="$profile/Meine Läden"
	rm -rf "$projects" "$profile"/AppData/Local/{Temp/*,perigee/{contexts,dev*}}
	mkdir "$projects"
}

start_node() {
	mkdir -p -m 700 "$work/node/data" "$XDG_CACHE_HOME/perigee/code"
	cd "$work/node"
	perigee cluster init --region fra --listen 127.0.0.1:7000 --https 127.0.0.1:443 --http '' --admin-http '' >/dev/null
	ln -s "$XDG_CACHE_HOME/perigee/code" data/code
	perigee node run >../node.log 2>&1 &
	await 'fra-1 in fra, ready' perigee status

	cd "$projects"
	windows login "$(perigee token create --role operator)" >/dev/null
}

check_refusals() {
	refuses 'needs Linux' windows node run
	refuses 'needs Linux' windows cluster init --region fra
	refuses 'name of a device' windows new con --lang site

	local key=$profile/AppData/Local/perigee/contexts/default/key.pem
	[ "$(stat -c %A "$key" | cut -c8-)" = --- ] || fail "other users can read $key"
}

check_development() {
	write_shop shop
	windows check shop >/dev/null

	start_dev shop
	await 'Grüße 1' curl -s localhost:8080/visit
	await 'first page' curl -s localhost:8080/page.txt
	sed -i 's/Grüße/Servus/' shop/lib/wört.ts
	await 'Servus' curl -s localhost:8080/greeting
	echo 'second page' >shop/public/page.txt
	await 'second page' curl -s localhost:8080/page.txt
	prints Servus windows --context dev invoke shop -p /greeting
	curl -s localhost:8080/fail >/dev/null
	await 'lib/wört.ts' cat "$work/dev.log"
	stop_dev

	start_dev shop
	await 'Servus 2' curl -s localhost:8080/visit
	stop_dev

	windows new snake --lang python >/dev/null
	printf 'def app(environ, start):\r\n    start("200 OK", [])\r\n    return [b"first answer"]\r\n' >snake/app.py
	start_dev snake
	await 'first answer' curl -s localhost:8080
	sed -i s/first/second/ snake/app.py
	await 'second answer' curl -s localhost:8080
	stop_dev

	prints 'http://127.0.0.1:' windows dev --regions fra shop -- cmd /c echo %PERIGEE_URL%
	check_temp_is_empty
}

check_deployment() {
	write_shop store
	sed -i '1i secrets = ["WORD"]\r\nbuild = "WHO=builder echo %WHO%>public/built.txt"\r' store/perigee.toml
	printf 'Größe\r\n' | iconv -t UTF-16 >word.txt
	windows secret set store WORD --dir store --file word.txt >/dev/null
	windows deploy store >"$work/deploy.log" 2>&1

	prints 'Grüße 1' windows invoke store -p /visit
	prints 'Größe' windows invoke store -p /word
	prints builder windows invoke store -p /built.txt
	await 'visit 1' windows logs store
	prints 'one visit' windows sql exec store main "SELECT 'one visit' FROM visits"
	windows sql export store main 'mein Laden.sqlite' >/dev/null
	prints 'SQLite format 3' head -c 15 'mein Laden.sqlite'
	prints 'fra-1' windows status

	# A colleague's checkout has LF, which must not count as a changed migration.
	cp -r store "$work/store"
	sed -i 's/\r$//' "$work"/store/migrations/*.sql
	perigee deploy --no-build "$work/store" >"$work/deploy.log" 2>&1
	prints 'Grüße 2' windows invoke store -p /visit
	check_temp_is_empty
}

check_letter_case() {
	mkdir -p cases/public/Drafts
	touch cases/public/{index.html,Customers.CSV,Drafts/offer.html}
	printf '*.csv\r\npublic/drafts/\r\n' >cases/.perigeeignore

	printf 'name = "cases"\nfiles = "Public"\n' >cases/perigee.toml
	refuses 'is spelled "public" on the disk' windows deploy --dry-run cases

	sed -i s/Public/public/ cases/perigee.toml
	local files
	files=$(windows deploy --dry-run --json cases 2>/dev/null | jq -r '[.files[] | select(.kind == "static").path] | join(" ")')
	[ "$files" = index.html ] || fail "published $files"
}

check_revisions() {
	for language in "${starters[@]}"; do
		windows new "starter-$language" --lang "$language" >/dev/null
	done
	cp -r "$work"/examples/* .
	write_shop umlauts

	local differing=
	for name in "${starters[@]/#/starter-}" "${examples[@]}" umlauts; do
		cp -a "$name" "$work/$name"
		for secret in $(grep -hs secret "$name/perigee.toml" | grep -oE '"[A-Z_]+"' | tr -d '"'); do
			echo 0123456789abcdef0123456789abcdef | perigee secret set "$name" "$secret" --dir "$work/$name" >/dev/null
		done

		local from_linux from_windows
		from_linux=$(deployed_revision perigee "$work/$name" "$name")
		from_windows=$(deployed_revision windows "$name" "$name")
		echo "$name: $from_linux from Linux, $from_windows from Windows"
		[ "$from_linux" = "$from_windows" ] || differing+=" $name"
	done
	[ -z "$differing" ] || fail "the revisions differ:$differing"
}

# deployed_revision COMMAND DIR NAME
deployed_revision() {
	"$1" deploy --timeout 10m --name "$3" "$2" >"$work/deploy.log" 2>&1 || fail "$1 cannot deploy $3"
	perigee show --json "$3" | jq -er .live.id
}

# write_shop NAME creates a function with static files, a database, and a file that no system may publish.
write_shop() {
	mkdir -p "$1"/{lib,migrations,'public/große Bilder'}
	cat >"$1/perigee.toml" <<-END
		name = "$1"
		source = "app.ts"
		files = "public"
		sql.main = { binding = "MAIN", migrations = "migrations" }
	END
	cat >"$1/app.ts" <<-'END'
		import { fail, greeting } from './lib/wört.ts'

		export default async (request: Request, env: any): Promise<Response> => {
		  const path = new URL(request.url).pathname
		  if (path === '/fail') fail()
		  if (path === '/word') return new Response(env.WORD)
		  if (path !== '/visit') return new Response(greeting)

		  const { id } = await env.MAIN.prepare('INSERT INTO visits DEFAULT VALUES RETURNING id').first()
		  console.log(`visit ${id}`)
		  return new Response(`${greeting} ${id}`)
		}
	END
	cat >"$1/lib/wört.ts" <<-'END'
		export const greeting = 'Grüße'
		export function fail(): never {
		  throw new Error('as requested')
		}
	END
	echo 'CREATE TABLE visits (id INTEGER PRIMARY KEY);' >"$1/migrations/0001_visits.sql"
	echo 'first page' >"$1/public/page.txt"
	echo '<svg/>' >"$1/public/große Bilder/Tür.svg"
	echo 'a draft' >"$1/public/große Bilder/Entwurf.txt"
	echo 'public/große Bilder/*.txt' >"$1/.perigeeignore"
	find "$1" -type f -exec sed -i 's/$/\r/' {} +
}

start_dev() {
	in_wine exec /perigee.exe dev "$1" >"$work/dev.log" 2>&1 </dev/null &
	dev=$!
	await 'http://localhost:8080' cat "$work/dev.log"
}

# stop_dev presses Ctrl-C.
stop_dev() {
	kill -INT "$dev"
	wait "$dev" || fail "dev exited with status $?"
	check_temp_is_empty
}

check_temp_is_empty() {
	local left
	left=$(find "$profile/AppData/Local/Temp" -mindepth 1)
	[ -z "$left" ] || fail "temporary files are left: $left"
}

windows() { wine /perigee.exe "$@"; }

wine() { in_wine command "$@" </dev/null; }

# in_wine exec|command PROGRAM... runs a Windows program in the current directory.
in_wine() { "$1" chroot "$wine_root" env -C "/${PWD#"$wine_root"}" /usr/lib/wine/wine64 "${@:2}"; }

# prints TEXT COMMAND...
prints() {
	local output
	output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || fail "want '$1' from ${*:2}, got: $output"
}

# refuses TEXT COMMAND...
refuses() {
	local output
	! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || fail "want ${*:2} to fail with '$1', got: $output"
}

# await TEXT COMMAND... allows for compiling an engine on a busy machine.
await() {
	local output deadline=$((SECONDS + 600))
	until output=$("${@:2}" 2>&1 || true) && [[ $output == *"$1"* ]]; do
		((SECONDS < deadline)) || fail "want '$1' from ${*:2}, got: $output"
		[ -z "${dev:-}" ] || [ ! -e "$work/dev.log" ] || ! grep -q '^panic\|^perigee: \|fix the error' "$work/dev.log" || fail "dev has failed"
		sleep 1
	done
}

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

if [ "${1:-}" = --in-namespaces ]; then
	run_steps "${@:2}"
else
	main "$@"
fi
