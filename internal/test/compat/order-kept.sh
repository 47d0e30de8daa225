#!/bin/bash
# order-kept.sh [CHECKOUT] makes seeded random calls to Durable Objects (internal/test/apps/testdata/workers-calls). Functions that
# the latest release and CHECKOUT/bin/perigee have built must observe the same, whichever of them calls and answers.
# SEEDS is the number of scenarios. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/cluster.sh"
old=$(release_program "$LATEST" "$SRC") || exit 2
SHARE_CODE=1 SEEDS=${SEEDS:-10}

# deploy BINARY FUNCTION OTHER deploys a function that calls its own objects at /OWN/SEED, and those of OTHER at /OTHER/SEED.
deploy() {
	mkdir -p "$2"; cp "$HERE"/../apps/testdata/workers-calls/*.ts "$2"
	[[ $2 = *-context ]] || echo 'export const context = { run: (_, call) => call(), getStore() {} };' > "$2/context.ts"
	cat > "$2/index.js" <<-'END'
		import { runScenario } from './scenario.ts';
		export { Subject } from './subject.ts';
		export default {
		  async fetch(request, env) {
		    const [, binding, seed] = new URL(request.url).pathname.split('/');
		    return Response.json(await runScenario(env[binding], Number(seed), true));
		  },
		};
	END
	printf '[objects.Subject]\nallowed_functions = ["*"]\n' > "$2/perigee.toml"
	jq -n --arg name "$2" --arg other "$3" '{
		name: $name, main: "index.js", compatibility_date: "2026-04-01", compatibility_flags: ["nodejs_compat"],
		migrations: [{tag: "v1", new_sqlite_classes: ["Subject"]}],
		durable_objects: {bindings: [{name: "OWN", class_name: "Subject"}, {name: "OTHER", class_name: "Subject", script_name: $other}]}
	}' > "$2/wrangler.json"
	retry run_program "$1" --config ams/node.toml --key operator.key deploy "$2" --rollout all --timeout 9m
}

# observe FUNCTION BINDING SEED prints one line for each call.
observe() { curl -sSf -m 60 -H "Host: $1.fn.example.com" "http://${IP[ams]}:8080/$2/$3" | jq -c '.outcomes[], .log[]'; }

compare() {
	local kind seed route
	for kind in plain context; do for seed in $(seq "$SEEDS"); do for route in earlier/OTHER later/OWN later/OTHER; do
		retry observe "${route%/*}-$kind" "${route#*/}" "$seed"
		diff "$kind.$seed" - <<< "$OUT" > difference || fail "seed $seed differs for $route ($kind): $(head -c 2000 difference)"
	done; done; done
}

step "the old release creates a node and records the calls of its own functions"
"$old" cluster init --region ams --dir ams --domain fn.example.com $(flags ams) > /dev/null || fail "cluster init failed"
cp ams/operator.key .
run_node ams "$old"
for kind in plain context; do
	deploy "$old" "earlier-$kind" "earlier-$kind"
	for seed in $(seq "$SEEDS"); do retry observe "earlier-$kind" OWN "$seed"; echo "$OUT" > "$kind.$seed"; done
done

JUDGING=1
step "functions of both releases call each other on the old node"
for kind in plain context; do deploy "$NEW" "later-$kind" "earlier-$kind"; deploy "$old" "earlier-$kind" "later-$kind"; done
compare
step "they call each other on the upgraded node"
upgrade_after TERM ams
compare
finish
