# Shared by run.sh and guides.sh, which set work to a temporary directory and page to the page that they follow.

# overlay SOURCE TARGET shows a directory at TARGET, and keeps all changes away from SOURCE.
overlay() {
	local changes
	changes=$(mktemp -d -p "$work")
	mkdir -p "$1" "$2" "$changes"/{upper,work}
	mount -t overlay overlay -o "lowerdir=$1,upperdir=$changes/upper,workdir=$changes/work,metacopy=on" "$2"
}

# block HEADING LANGUAGE [N] prints the first or Nth code block in that language below a heading of the page.
block() {
	awk -v heading="$1" -v fence='```'"$2" -v n="${3:-1}" '
		copying && /^```/ { exit }
		copying { sub("https://s3.example.com", "http://127.0.0.1:8333"); print; next }
		sub(/^##+ /, "") { below = $0 == heading }
		below && $0 == fence && --n == 0 { copying = 1 }
		END { exit !copying }' "$page" || fail "the page has no $2 block below '$1'"
}

prints() {
	local output
	output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || fail "${*:2}: want '$1', got: $output"
}

# await COMMAND... repeats a command until it succeeds, for a minute or for $patience seconds.
await() {
	local output deadline=$((SECONDS + ${patience:-60}))
	until output=$("$@" 2>&1); do
		((SECONDS < deadline)) || fail "$*: $output"
		sleep 0.5
	done
}

fail() { echo "FAIL: $*" >&2; exit 1; }
