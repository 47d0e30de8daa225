# Helpers of the test scripts in this directory, each of which defines fail.

step() { printf '%4ss %s\n' "$SECONDS" "$*"; }

# expect checks that a command succeeds and that its output matches a regular expression.
expect() {
	local pattern=$1 output
	shift
	output=$("$@" 2>&1) || fail "$*: $output"
	grep -qE -- "$pattern" <<<"$output" || fail "$*: expected $pattern in: $output"
}

# await repeats a command until it succeeds, for up to two minutes.
await() {
	local deadline=$((SECONDS + 120))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < deadline)) || fail "timed out: $*"
		sleep 0.1
	done
}
