#!/bin/bash
# api-kept.sh [CHECKOUT] checks that CHECKOUT and its bin/perigee keep the names that the manual of the last release shows.
# testdata/surface lists them. Removals and changes fail; additions are allowed.
# Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); P=${BIN:-$SRC/bin/perigee}; [ -x "$P" ] || die "$P does not exist: run make build"
NOW=$(mktemp -d); trap 'rm -rf "$NOW"' EXIT
WORK= "$HERE/surface.sh" "$P" "$NOW" 2> "$NOW/err" || { tail -3 "$NOW/err" >&2; die "failed to list the current interface"; }
SURFACE=$HERE/testdata/surface
# An external Go program that uses every listed name with its type must still compile. Aliases are allowed.
# A workspace shares the checkout's compiled packages, whereas a replace directive would compile them again.
GO_VERSION=$(awk '$1 == "go" { print $2 }' "$SRC/go.mod")
printf 'module example.com/uses\n\ngo %s\n' "$GO_VERSION" > "$NOW/go.mod"
printf 'go %s\n\nuse .\nuse "%s"\nuse "%s/guest"\n' "$GO_VERSION" "$SRC" "$SRC" > "$NOW/go.work"
for u in uses-admin uses-guest; do
	D=$NOW/$u; mkdir -p "$D"; cp "$SURFACE/$u.txt" "$D/uses.go"
	if (cd "$D" && HOME=$REAL_HOME GOWORK=$NOW/go.work go build -gcflags=-e . 2> err); then
		fine "Go, $u: $(grep -c '_ ' "$D/uses.go") uses compile"
	else
		fault "Go, $u: removed or changed:"; sed -n '1,60s/^/  /p' "$D/err"
	fi
done
(cd "$SRC" && go run "$HERE/tags.go" $(cut -d' ' -f1 "$SURFACE/tags.txt" | sort -u)) > "$NOW/tags.txt" || die "failed to list the keys of Go types"
# A scrape omits the metrics without samples, so package node checks metrics.txt.
for f in cli http json routes tags; do
	gone=$(LC_ALL=C comm -23 <(LC_ALL=C sort "$SURFACE/$f.txt") <(LC_ALL=C sort "$NOW/$f.txt"))
	if [ "$f" = cli ]; then # a hidden flag, and a command that has become an alias, are still accepted
		gone=$(while read -r line; do
			[ -n "$line" ] || continue
			read -ra words <<< "$line"
			if [[ ${words[-1]} = -* ]]; then # --help first, so that the command does not run
				says=$("$P" "${words[@]:0:${#words[@]}-1}" --help "${words[-1]}" 2>&1 < /dev/null || true)
				if [[ $says = *"unknown "*flag* ]]; then echo "$line"; fi
			else
				says=$("$P" "${words[@]}" --help 2>&1 < /dev/null || true)
				aliases=$(sed -n '/^Aliases:/{n;s/,//g;p}' <<< "$says")
				if [[ $says != *"perigee $line"* && "$aliases " != *" ${words[-1]} "* ]]; then echo "$line"; fi
			fi
		done <<< "$gone" | sort -u)
	fi
	if [ -z "$gone" ]; then fine "$f: $(wc -l < "$SURFACE/$f.txt") recorded, all present"; continue; fi
	fault "$f: removed or changed:"; sed 's/^/  /' <<< "$gone"
	[ "$f" != json ] || grep '^failed: ' "$NOW/err" || true
done
# Every released key of the manifest and of node.toml must still be accepted. Not every release added some to node.toml.
if out=$("$P" check "$HERE/testdata/fn/all" 2>&1); then fine "a manifest with every key is accepted"; else fault "a manifest with every key: $out"; fi
D=$(mktemp -d); "$P" cluster init --region fra --dir "$D" --listen $NET.5:7443 > /dev/null 2>&1
sed 's,^data_dir = .*,data_dir = "data",' "$HERE/testdata/fn/node.toml" > "$D/node.toml"
if out=$("$P" node run --check --config "$D/node.toml" 2>&1); then fine "a node.toml with every key is accepted"; else fault "a node.toml with every key: $out"; fi
printf '[default]\naws_access_key_id = dummy\naws_secret_access_key = dummy\n' > "$D/media.credentials"
for r in ${COMMIT[0.2]} ${COMMIT[0.4]} ${COMMIT[0.5]} ${COMMIT[0.7]}; do
	cat "$HERE/testdata/fn/$r/node.toml" > "$D/node.toml"
	if out=$("$P" node run --check --config "$D/node.toml" 2>&1); then fine "$r: its keys of node.toml are accepted"; else fault "$r: its keys of node.toml: $out"; fi
done
# Some keys are mutually exclusive, so there are several manifests. A tariff with every key was read by surface.sh.
for m in ${COMMIT[0.2]}/{stateful,site,source} ${COMMIT[0.3]}/{private,assets,lambda,worker} ${COMMIT[0.4]}/{module,source} ${COMMIT[0.5]}/{container,source} \
	${COMMIT[0.6]}/{container,background,source} ${COMMIT[0.7]}/source ${COMMIT[0.8]}/{module,site,source} ${COMMIT[0.9]}/source ${COMMIT[0.10]}/source; do
	mkdir -p "$D/$m/public"; cp "$HERE/testdata/fn/env.wasm" "$D/$m/f.wasm"; cp "$HERE/testdata/fn/keeper.ts" "$D/$m/"; echo . > "$D/$m/public/index.html"; cp "$HERE/testdata/fn/$m.toml" "$D/$m/perigee.toml"
	case $m in # the changelog's step for a public function whose trigger has the path /
	${COMMIT[0.4]}/module | ${COMMIT[0.7]}/source) sed -i '/^queue /a path = "/job"' "$D/$m/perigee.toml" ;;
	esac
	case $m in
	*/lambda) cp "$HERE/testdata/fn/${COMMIT[0.3]}/lambda.js" "$D/$m/" ;;
	${COMMIT[0.4]}/source | ${COMMIT[0.5]}/source | ${COMMIT[0.6]}/source | ${COMMIT[0.8]}/source) cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop/"{*.js,migrations} "$D/$m/" ;;
	*/worker) cp "$HERE/testdata/fn/${COMMIT[0.3]}/wrangler.toml" "$D/$m/" ;;
	esac
	if out=$("$P" check "$D/$m" 2>&1); then fine "the manifest $m.toml is accepted"; else fault "the manifest $m.toml: $out"; fi
done
for project in ${COMMIT[0.7]}/inbox ${COMMIT[0.10]}/relay; do
	if out=$("$P" check "$HERE/testdata/fn/$project" 2>&1); then fine "the project $project is accepted"; else fault "the project $project: $out"; fi
done
rm -rf "$D"
echo "$FAILED faults"; [ "$FAILED" -eq 0 ]
