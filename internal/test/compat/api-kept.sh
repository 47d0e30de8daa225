#!/bin/bash
# api-kept.sh [CHECKOUT] checks that CHECKOUT and its bin/perigee keep the public interface of every release,
# which is recorded in testdata/surface. Removals and changes fail; additions are allowed.
# Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); P=${BIN:-$SRC/bin/perigee}; [ -x "$P" ] || die "$P does not exist: run make build"
NOW=$(mktemp -d); trap 'rm -rf "$NOW"' EXIT
WORK= "$HERE/surface.sh" "$P" "$NOW" 2> "$NOW/err" || { tail -3 "$NOW/err" >&2; die "failed to list the current interface"; }
# recorded NAME… prints COMMIT/NAME for each release that has such a list.
recorded() {
	local release name
	for release in "${RELEASES[@]}"; do for name in "$@"; do
		[ ! -e "$HERE/testdata/surface/$release/$name.txt" ] || echo "$release/$name"
	done; done
}
for release in "${RELEASES[@]}"; do
	lists=(uses uses-guest cli metrics http json routes tags)
	case $release in ${COMMIT[0.1]}) lists=("${lists[@]:0:6}") ;; ${COMMIT[0.2]} | ${COMMIT[0.3]} | ${COMMIT[0.4]}) lists=("${lists[@]:0:7}") ;; esac
	for list in "${lists[@]}"; do [ -s "$HERE/testdata/surface/$release/$list.txt" ] || fault "$release: $list.txt is not recorded"; done
done
# An external Go program that uses every released name with its type must still compile. Aliases are allowed.
# A workspace shares the checkout's compiled packages, whereas a replace directive would compile them again.
GO_VERSION=$(awk '$1 == "go" { print $2 }' "$SRC/go.mod")
printf 'module example.com/uses\n\ngo %s\n' "$GO_VERSION" > "$NOW/go.mod"
printf 'go %s\n\nuse .\nuse "%s"\nuse "%s/guest"\n' "$GO_VERSION" "$SRC" "$SRC" > "$NOW/go.work"
for u in $(recorded uses uses-guest); do
	D=$NOW/$u; mkdir -p "$D"; cp "$HERE/testdata/surface/$u.txt" "$D/uses.go"
	gone=$(sed -n 's,^\t[_p0-9]* "github.com/perigee-edge/perigee/\(.*\)"$,\1,p' "$D/uses.go" | while read -r p; do compgen -G "$SRC/$p/*.go" > /dev/null || echo "$p"; done)
	[ -z "$gone" ] || { fault "Go, $u: removed packages:" $gone; continue; }
	if (cd "$D" && HOME=$REAL_HOME GOWORK=$NOW/go.work go build -gcflags=-e . 2> err); then fine "Go, $u: $(grep -c '_ ' "$D/uses.go") uses compile"; continue; fi
	gone=$(awk -F: 'NR == FNR { if (match($0, /^func _\(\) { \/\/ /)) p = substr($0, RLENGTH + 1); at[FNR] = p; next } /uses.go:[0-9]+/ { l = $2; sub(/^[^:]*:[0-9]+:[0-9]+: /, ""); q = at[l]; sub(/^github.com\/perigee-edge\/perigee\/?/, "", q); print (q == "" ? "root" : q) ": " $0 }' "$D/uses.go" "$D/err")
	[ -n "$gone" ] || { tail -5 "$D/err" >&2; die "the program that uses the old names can't be built"; }
	inner=; [[ $u != ${COMMIT[0.1]}/* ]] || { inner=$(grep -E "$INNER" <<< "$gone" || true); gone=$(grep -vE "$INNER" <<< "$gone" || true); }
	[ -z "$inner" ] || { echo "note: known differences from 0.1.0, $(wc -l <<< "$inner") lines:"; sed -n '1,20s/^/  /p' <<< "$inner"; }
	[ -z "$gone" ] || { fault "Go, $u: removed or changed:"; sed -n '1,60s/^/  /p' <<< "$gone"; }
done
(cd "$SRC" && go run "$HERE/tags.go" $(cut -d' ' -f1 "$HERE/testdata/surface/$LATEST/tags.txt" | uniq)) > "$NOW/tags.txt" || die "failed to list the keys of Go types"
# From 0.5 on, the lists of metrics have another form, which package node checks.
for f in $(recorded cli http json routes tags) {${COMMIT[0.1]},${COMMIT[0.2]},${COMMIT[0.3]},${COMMIT[0.4]}}/metrics; do
	gone=$(LC_ALL=C comm -23 <(LC_ALL=C sort "$HERE/testdata/surface/$f.txt") <(LC_ALL=C sort "$NOW/${f#*/}.txt"))
	# A scrape shows types and labels, but omits metrics without samples. TestReleasedMetricsAreStillRegistered in package node therefore
	# checks the lines that have only a name against the registry.
	if [ "${f#*/}" = metrics ]; then gone=$(grep " " <<< "$gone" || true); fi
	if [ "${f#*/}" = cli ]; then # a flag that is only hidden is still accepted
		gone=$(while read -r line; do
			[ -n "$line" ] || continue
			read -ra words <<< "$line"
			if [[ ${words[-1]} = -* ]]; then # --help first, so that the command does not run
				says=$("$P" "${words[@]:0:${#words[@]}-1}" --help "${words[-1]}" 2>&1 < /dev/null || true)
				if [[ $says = *"unknown "*flag* ]]; then echo "$line"; fi
			else
				says=$("$P" "${words[@]}" --help 2>&1 < /dev/null || true)
				if [[ $says != *"perigee $line"* ]]; then echo "$line"; fi
			fi
		done <<< "$gone" | sort -u)
	fi
	if [ -z "$gone" ]; then fine "$f: $(wc -l < "$HERE/testdata/surface/$f.txt") recorded, all present"; continue; fi
	fault "$f: removed or changed:"; sed 's/^/  /' <<< "$gone"
	[ "${f#*/}" != json ] || grep '^failed: ' "$NOW/err" || true
done
# Every released key of the manifest and of node.toml must still be accepted. Releases 0.3, 0.6, 0.8 and 0.9 added none to node.toml.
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
	${COMMIT[0.6]}/{container,background,source} ${COMMIT[0.7]}/source ${COMMIT[0.8]}/{module,site,source} ${COMMIT[0.9]}/source; do
	mkdir -p "$D/$m/public"; cp "$HERE/testdata/fn/env.wasm" "$D/$m/f.wasm"; cp "$HERE/testdata/fn/keeper.ts" "$D/$m/"; echo . > "$D/$m/public/index.html"; cp "$HERE/testdata/fn/$m.toml" "$D/$m/perigee.toml"
	case $m in
	*/lambda) cp "$HERE/testdata/fn/${COMMIT[0.3]}/lambda.js" "$D/$m/" ;;
	${COMMIT[0.4]}/source | ${COMMIT[0.5]}/source | ${COMMIT[0.6]}/source | ${COMMIT[0.8]}/source) cp -r "$HERE/testdata/fn/${COMMIT[0.4]}/shop/"{*.js,migrations} "$D/$m/" ;;
	*/worker) cp "$HERE/testdata/fn/${COMMIT[0.3]}/wrangler.toml" "$D/$m/" ;;
	esac
	if out=$("$P" check "$D/$m" 2>&1); then fine "the manifest $m.toml is accepted"; else fault "the manifest $m.toml: $out"; fi
done
if out=$("$P" check "$HERE/testdata/fn/${COMMIT[0.7]}/inbox" 2>&1); then fine "the keys for mail and bindings are accepted"; else fault "the keys for mail and bindings: $out"; fi
rm -rf "$D"
echo "$FAILED faults"; [ "$FAILED" -eq 0 ]
