# Shared helpers for the checks that upgrade the nodes fra, ams and lon, and stop at the first fault.
# The script's first argument is the checkout. Sourcing this file changes to a scratch directory.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
SRC=$(cd "${1:-$PWD}" && pwd); NEW=${BIN:-$SRC/bin/perigee}; [ -x "$NEW" ] || die "$NEW does not exist: run make build"
NODES=(fra ams lon) RETRY_TIMEOUT=${RETRY_TIMEOUT:-300} STEP= JUDGING= SHARE_CODE= SANDBOX=
declare -A IP=([fra]=$NET.21 [ams]=$NET.22 [lon]=$NET.23) PROGRAM=()
TMPDIR=/tmp scratch # in a long path, a node puts its admin socket elsewhere
trap end_all EXIT
cd "$WORK"

step() { [ -z "$STEP" ] || fine "$STEP ($SECONDS s)"; STEP=$1; }

# fail ends the check. Until the first upgrade, a failure says nothing about the new binary.
fail() {
	local text; text=$(printf '%s\n  in the step: %s\n  files and logs: %s' "$*" "$STEP" "$WORK")
	[ -n "$JUDGING" ] || die "$text"
	fault "$text"; exit 1
}

# retry COMMAND… repeats a command until it succeeds, and sets OUT to its output.
retry() {
	local till=$((SECONDS + RETRY_TIMEOUT))
	until OUT=$("$@" 2> err); do
		[ $SECONDS -lt $till ] || fail "after $RETRY_TIMEOUT s: $*: $(tail -c 400 <<< "$OUT") $(tail -3 err)"
		sleep 0.5
	done
}

# expect WANT COMMAND… requires that the first successful run of a command prints WANT.
expect() { retry "${@:2}"; [ "$OUT" = "$1" ] || fail "${*:2}: got '$OUT', expected '$1'"; }

# becomes WANT COMMAND… waits until a command prints WANT.
becomes() { retry prints "$@"; }
prints() { local got; got=$("${@:2}") && echo "got '$got'" && [ "$got" = "$1" ]; }

# refused TEXT COMMAND… requires that a command never succeeds, and waits until its error contains a text.
refused() {
	retry says_or_succeeds "$@"
	[ "$OUT" != succeeded ] || fail "${*:2}: expected a refusal with '$1'"
}
says_or_succeeds() { if "${@:2}" > refusal 2>&1; then echo succeeded; else cat refusal; grep -qF "$1" refusal; fi; }

# cli NODE ARGUMENT… runs the node's own version of the command line. query NODE FILTER ARGUMENT… passes its JSON to jq.
cli() { run_program "${PROGRAM[$1]}" --config "$1/node.toml" --key operator.key "${@:2}"; }
query() { cli "$1" --json "${@:3}" | jq -cr "$2"; }

# compile OUTPUT SOURCE builds a helper. Checks take turns and share the result, which Go links again only if it is outdated.
compile() {
	local built=$SRC/bin/compat/${2//\//-}.out
	mkdir -p "${built%/*}"
	(
		flock 3
		HOME=$REAL_HOME XDG_CONFIG_HOME= go build -C "$SRC" -ldflags='-s -w' -o "$built" "$HERE/$2"
		cp "$built" "$WORK/$1"
	) 3> "$built.lock"
}

flags() { echo --http "${IP[$1]}:8080" --https "${IP[$1]}:8443" --admin-http "${IP[$1]}:9443" --listen "${IP[$1]}:7443" --advertise "${IP[$1]}:7443"; }
run_node() { mkdir -p "$1"; PROGRAM[$1]=$2; link_code "$1" "$2"; start "$2" "$WORK/$1" "${@:3}" || fail "$1 does not start"; }
join_others() { # BINARY: joins fra and lon to ams
	local node
	for node in fra lon; do retry query ams .token token create --region $node; run_node $node "$1" --join "$OUT" $(flags $node); done
}

upgrade_in_place() { # NODE [BINARY]
	local binary=${2:-$NEW} before pid; before=$(cat "$1/pid")
	link_code "$1" "$binary"
	pid=$(query "$1" .pid node upgrade "$binary") || fail "node upgrade failed"
	PIDS+=("$pid"); echo "$pid" > "$1/pid"; PROGRAM[$1]=$binary
	retry has_exited "$before" # until then, it may still serve requests
}
has_exited() { ! kill -0 "$1"; }
upgrade_after() { end "$WORK/$2" "$1" 2> /dev/null; run_node "$2" "${3:-$NEW}"; } # SIGNAL NODE [BINARY]

# upgrade_all is the only upgrade from a release before the last. It kills ams, so that its log is not closed cleanly.
upgrade_all() {
	local node
	end "$WORK/ams" KILL 2> /dev/null
	for node in fra lon; do end "$WORK/$node"; done
	upgrade_sandbox
	for node in "${NODES[@]}"; do run_node "$node" "$NEW"; done
}

upgrade_sandbox() {
	[ -n "$SANDBOX" ] || return 0
	end sandbox; start_sandbox "$NEW" || fail "the new sandbox service does not start: $(tail -3 sandbox/log)"
}

# give_triggers_paths DIRECTORY… takes the changelog's step for a public function whose trigger has the path /.
give_triggers_paths() {
	local project
	for project in "$@"; do
		[ ! -e "$project/perigee.toml" ] || sed -Ei 's/(\{ (queue|event) = "[a-z]+")(, retry| \})/\1, path = "\/job"\3/' "$project/perigee.toml"
	done
}

# accept_defaults DIRECTORY… lets the new release deploy projects over the revisions of a release before 0.10.
accept_defaults() {
	local project
	give_triggers_paths "$@"
	for project in "$@"; do
		grep -qs '^compatibility' "$project/perigee.toml" && continue
		{ echo 'compatibility = "0.10"'; cat "$project/perigee.toml" 2> /dev/null || true; } > accepted.toml
		mv accepted.toml "$project/perigee.toml"
	done
}

is_primary_or_moves() { prints "$2-1" query "$2" ".homes.$1.replication.primary" state ls "$1" || { cli "$2" state move "$1" "$2-1"; false; }; }
has_lines() { [ "$(wc -l < "$1")" -ge "$2" ]; }

await_replicas() {
	becomes true query ams 'all(.homes[], .cells[]?; .replication | .changing != true and (.replicas | length > 1 and all(.current)))' state ls
}

# writing_everywhere LABEL COMMAND… runs a command while the check's function `write NODE KEY` runs on every node.
# That function appends each acknowledged key to the file "expected". The file "failed" gets the output of the other writes.
writing_everywhere() {
	local writer node n=0
	rm -f stop; : > failed
	until [ -e stop ]; do
		for node in "${NODES[@]}"; do
			write "$node" "during-$1-$((n += 1))" > written 2>&1 || echo "$node: $(cat written)" >> failed
		done
		sleep 0.5
	done & writer=$!; PIDS+=("$writer")
	retry has_lines expected $(($(wc -l < expected) + 1))
	"${@:2}"
	touch stop; wait "$writer"
}

# start_sandbox BINARY starts the service that all nodes share, and fails if it exits.
start_sandbox() {
	mkdir -p sandbox
	"$1" sandbox --development --dir "$WORK/sandbox/layers" --socket "$WORK/sandbox/socket" > sandbox/log 2>&1 &
	PIDS+=($!); echo $! > sandbox/pid
	retry is_sandbox_ready_or_gone
	grep -q 'is ready' sandbox/log
}
is_sandbox_ready_or_gone() { grep -q 'is ready' sandbox/log || has_exited "$(cat sandbox/pid)"; }

# start_sandbox_if_supported BINARY sets SANDBOX, unless the kernel cannot run containers.
start_sandbox_if_supported() {
	local tool
	for tool in runc tini-static; do type -P "$tool" > /dev/null || die "$tool is not installed"; done
	if start_sandbox "$1"; then
		SANDBOX=1
	elif grep -qE 'modprobe|need Linux' sandbox/log || ! unshare --map-root-user --net --pid --fork --mount-proc true; then
		echo "note: containers and V8 are not checked, because the kernel cannot run them: $(tail -1 sandbox/log)"
	else
		fail "the sandbox service does not start: $(tail -3 sandbox/log)"
	fi
}

# start_v8 BINARY provides workerd and the sandbox service to the nodes that start afterwards.
start_v8() {
	export PERIGEE_WORKERD=${PERIGEE_WORKERD:-$SRC/bin/v8/workerd}
	[ -x "$PERIGEE_WORKERD" ] || die "$PERIGEE_WORKERD is not installed"
	start_sandbox_if_supported "$1"
}

# link_code NODE BINARY spares the node from compiling the language engines, if the check has set SHARE_CODE.
link_code() { [ -z "$SHARE_CODE" ] || share_code "$2" "$WORK/$1"; }

finish() {
	step ""
	end_all; PIDS=(); cd /; rm -rf "$WORK"
	echo "0 faults"
}
