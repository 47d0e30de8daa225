package runtime_test

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// expectWarmUp loads a program with the warm-up paths /first and /warm. Its responses must begin with prefix and end with
// a word that differs in each request. An empty warning means that there must be none.
func expectWarmUp(t *testing.T, r *runtime.Runtime, entry, script, prefix, warning string) {
	t.Helper()
	spec := javaScriptProjectSpec(t, entry, map[string]string{entry: script}, source.Options{Warm: []string{"/first", "/warm"}})
	if err := r.Reload(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	if got := r.StartWarning("f"); !strings.Contains(got, warning) || (warning == "" && got != "") {
		t.Errorf("got the warning %q, want %q", got, warning)
	}
	bodies := map[string]bool{}
	for range 3 {
		request := get("/real")
		request.Host = "shop.test"
		w, _, err := invoke(t, r, "f", request)
		if err != nil || !strings.HasPrefix(w.Body.String(), prefix) || strings.Contains(w.Body.String(), "warm-up") {
			t.Fatalf("got %q, %v; want the prefix %q and no placeholder", w.Body, err, prefix)
		}
		bodies[w.Body.String()] = true
	}
	if len(bodies) == 1 {
		t.Errorf("every request got %v", bodies)
	}
}

func TestWorkThatOutlastsWarmUpRequestLeavesNoSharedValue(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for name, tt := range map[string]struct{ work, prefix, warning string }{
		"unfinished": {
			"id = Math.random(); await new Promise((resolve) => setTimeout(resolve, 60_000))",
			"0 ", "warm is ignored because the warm-up request GET /warm does not finish",
		},
		"random in a timeout": {
			"setTimeout(() => id = Math.random(), 1000)",
			"0 ", "warm is ignored because the warm-up request GET /warm generates random values",
		},
		"random after the last request has ended": {
			"(async () => { for (let i = 0; i < 5000; i++) await i; id = Math.random(); })()",
			"0 ", "warm is ignored because the warm-up request generates random values",
		},
		"cache that a timeout expires": {"id = Date.now(); setTimeout(() => setTimeout(() => id = undefined, 2000), 1000)", "2 ", ""},
	} {
		t.Run(name, func(t *testing.T) {
			expectWarmUp(t, r, "app.js", `let id, served = 0;
				export default async (request) => {
					const earlier = served++;
					if (request.url.endsWith('/warm')) { `+tt.work+` }
					return new Response(earlier + ' ' + (request.url.endsWith('/real') ? id ??= Math.random() : ''));
				};`, tt.prefix, tt.warning)
		})
	}
}

// tanStackBuild imitates a build of TanStack Start, whose app has the given getRouter.
func tanStackBuild(getRouter string) string {
	return `let served = 0, kept;
		function createRandomKey() { return (Math.random() + 1).toString(36).slice(2); }
		function parseHref(href, state) {
			if (!state) {
				const key = createRandomKey();
				state = { index: 0, key, __TSR_key: key };
			}
			return { href, state };
		}
		class Router { constructor() { this.tempLocationKey = ` + "`${Math.round(Math.random() * 1e7)}`" + `; } }
		const entries = { routerEntry: { getRouter: ` + getRouter + ` } };
		export default async (request) => {
			const router = await entries.routerEntry.getRouter();
			router.origin ??= new URL(request.url).host;
			return new Response([served++, router.origin, router.tempLocationKey, parseHref('/').state.key].join(' '));
		};`
}

// Each script has the statements of a framework's build that the bundler looks for. A response begins with the number of
// earlier requests, which shows whether the warm-up was kept.
func TestFrameworksKeepTheirWarmUpAndNothingOfItsRequests(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for name, tt := range map[string]struct{ entry, script, prefix, warning string }{
		"Qwik": {"server/q-1.js", `let served=0;const nc=()=>Math.random().toString(36).slice(2);
			export default()=>{const u={};u["q:instance"]=nc();return new Response(served++ +" "+u["q:instance"])}`, "2 ", ""},
		"NestJS": {"node_modules/@nestjs/core/helpers/context-id-factory.js", `let served = 0;
			function createContextId() { return { id: Math.random() }; }
			export default () => new Response(served++ + ' ' + createContextId().id);`, "2 ", ""},
		"Angular": {"dist/server/server.mjs", `let rendered=0;class r{static \u0275disableAllowedHostsCheck=!1}
			function T(e,t){if(!t)throw new Error(new URL(e.url).host)}
			export default e=>{try{T(e,r.\u0275disableAllowedHostsCheck)}catch(i){return new Response(rendered+" rejected "+i.message+" "+Math.random())}
				return new Response(rendered++)}`, "2 rejected shop.test ", ""},
		"Angular 22.3.2": {"dist/server/server.mjs", `let rendered=0;class r{static \u0275disableAllowedHostsCheck=!1}
			function T(e,t){if(!t)throw new Error(new URL(e.url).host)}
			export default e=>{let t=r.\u0275disableAllowedHostsCheck,o;
				try{o=T(e,t)}catch(i){return new Response(rendered+" rejected "+i.message+" "+Math.random())}
				return new Response(rendered++)}`, "2 rejected shop.test ", ""},
		"Nuxt": {".output/server/index.mjs", `let served=0,stored;function useStorage(){return{async setItem(e,t){stored=t}}}
			export default async e=>{const h=new URL(e.url).host,v=stored??h+" "+(h==="localhost"?0:Math.random());
				const a=useStorage().setItem("key",v).catch(e=>{console.error("[cache] Cache write error.",e)});await a;
				return new Response([served++,stored===v,v].join(" "))}`, "2 true shop.test ", ""},
		"TanStack Start":                 {"dist/server/index.js", tanStackBuild("() => new Router()"), "2 shop.test ", ""},
		"TanStack Start with one router": {"dist/server/index.js", tanStackBuild("() => kept ??= new Router()"), "0 shop.test ", "GET /first generates random values"},
	} {
		t.Run(name, func(t *testing.T) { expectWarmUp(t, r, tt.entry, tt.script, tt.prefix, tt.warning) })
	}
}
