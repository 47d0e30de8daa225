#!/bin/bash
# api-kept.sh [CHECKOUT]: is all of what releases 5b61081 and 259d872 offered to people and programs still there? CHECKOUT has bin/perigee (make build).
# The first is recorded in surface/, the second in surface/259d872/. A thing that is gone or says otherwise is printed and fails; new ones are fine.
# Exit status: 0 all is there, 1 something is not, 2 it could not run.
. "$(dirname "$0")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); P=${BIN:-$SRC/bin/perigee}; [ -x "$P" ] || die "$P is not there: make build"
NOW=$(mktemp -d); trap 'rm -rf "$NOW"' EXIT
WORK= "$HERE/surface.sh" "$P" "$SRC" "$NOW" 2> "$NOW/err" || { tail -3 "$NOW/err" >&2; die "what is there now could not be listed"; }
# Go: a program outside that uses every exported name of OLD, with its type, must still compile. An alias is as good as the type.
for u in {,$SECOND/}{uses,uses-guest}; do
	D=$NOW/$u; mkdir -p "$D"; cp "$HERE/testdata/surface/$u.txt" "$D/uses.go"
	gone=$(sed -n 's,^\t[_p0-9]* "github.com/perigee-edge/perigee/\(.*\)"$,\1,p' "$D/uses.go" | while read -r p; do compgen -G "$SRC/$p/*.go" > /dev/null || echo "$p"; done)
	[ -z "$gone" ] || { fault "Go, $u: packages are gone:" $gone; continue; }
	cat "$SRC/go.sum" > "$D/go.sum"
	printf 'module example.com/uses\n\ngo 1.26\n\nrequire github.com/perigee-edge/perigee v0.0.0\n\nrequire github.com/perigee-edge/perigee/guest v0.0.0\n\nreplace github.com/perigee-edge/perigee => %s\n\nreplace github.com/perigee-edge/perigee/guest => %s/guest\n' "$SRC" "$SRC" > "$D/go.mod"
	if (cd "$D" && HOME=$REAL_HOME GOFLAGS=-mod=mod go build -trimpath -gcflags=-e . 2> err); then fine "Go, $u: $(grep -c '_ ' "$D/uses.go") uses compile"; continue; fi
	gone=$(awk -F: 'NR == FNR { if (match($0, /^func _\(\) { \/\/ /)) p = substr($0, RLENGTH + 1); at[FNR] = p; next } /uses.go:[0-9]+/ { l = $2; sub(/^[^:]*:[0-9]+:[0-9]+: /, ""); q = at[l]; sub(/^github.com\/perigee-edge\/perigee\/?/, "", q); print (q == "" ? "root" : q) ": " $0 }' "$D/uses.go" "$D/err")
	[ -n "$gone" ] || { tail -5 "$D/err" >&2; die "the program that uses the old names can't be built"; }
	inner=; [[ $u = $SECOND/* ]] || { inner=$(grep -E "$INNER" <<< "$gone" || true); gone=$(grep -vE "$INNER" <<< "$gone" || true); }
	[ -z "$inner" ] || { echo "note: gone or changed in packages that serve ours, $(wc -l <<< "$inner") lines:"; sed -n '1,20s/^/  /p' <<< "$inner"; }
	[ -z "$gone" ] || { fault "Go, $u: gone or changed:"; sed -n '1,60s/^/  /p' <<< "$gone"; }
done
for f in {,$SECOND/}{cli,metrics,http,json} $SECOND/routes; do # keys of files: below, by files that have them all
	gone=$(LC_ALL=C comm -23 <(LC_ALL=C sort "$HERE/testdata/surface/$f.txt") <(LC_ALL=C sort "$NOW/${f#*/}.txt"))
	if [ "${f#*/}" = cli ]; then # a flag that is only hidden is still accepted
		gone=$(while read -r line; do
			[ -n "$line" ] || continue
			read -ra words <<< "$line"
			if [[ ${words[-1]} = -* ]]; then # --help first, so that nothing is done
				says=$("$P" "${words[@]:0:${#words[@]}-1}" --help "${words[-1]}" 2>&1 < /dev/null || true)
				if [[ $says = *"unknown "*flag* ]]; then echo "$line"; fi
			else
				says=$("$P" "${words[@]}" --help 2>&1 < /dev/null || true)
				if [[ $says != *"perigee $line"* ]]; then echo "$line"; fi
			fi
		done <<< "$gone" | sort -u)
	fi
	if [ -z "$gone" ]; then fine "$f: $(wc -l < "$HERE/testdata/surface/$f.txt") recorded, all there"; continue; fi
	fault "$f: gone or changed:"; sed 's/^/  /' <<< "$gone"
done
# The files that people have are still read: every key of the manifest and of node.toml, as OLD documented them.
if out=$("$P" check "$HERE/testdata/fn/all" 2>&1); then fine "a manifest with every key is accepted"; else fault "a manifest with every key: $out"; fi
D=$(mktemp -d); "$P" cluster init --region fra --dir "$D" --listen $NET.5:7443 > /dev/null 2>&1
sed 's,^data_dir = .*,data_dir = "data",' "$HERE/testdata/fn/node.toml" > "$D/node.toml"
if out=$("$P" node run --check --config "$D/node.toml" 2>&1); then fine "a node.toml with every key is accepted"; else fault "a node.toml with every key: $out"; fi
cat "$HERE/testdata/fn/$SECOND/node.toml" > "$D/node.toml"
if out=$("$P" node run --check --config "$D/node.toml" 2>&1); then fine "$SECOND: a node.toml with every key is accepted"; else fault "$SECOND: a node.toml with every key: $out"; fi
for m in stateful site source; do # some keys rule out others; a tariff with every key was read by surface.sh
	mkdir -p "$D/$m/public"; cp "$HERE/testdata/fn/env.wasm" "$D/$m/f.wasm"; cp "$HERE/testdata/fn/keeper.ts" "$D/$m/"; echo . > "$D/$m/public/index.html"; cp "$HERE/testdata/fn/$SECOND/$m.toml" "$D/$m/perigee.toml"
	if out=$("$P" check "$D/$m" 2>&1); then fine "$SECOND: the manifest $m.toml is accepted"; else fault "$SECOND: the manifest $m.toml: $out"; fi
done
rm -rf "$D"
echo "$FAILED faults"; [ "$FAILED" -eq 0 ]
