package runtime_test

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestBuiltinModulesCanBeImportedByComputedNames(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadJavaScript(t, r, "f", `
		const names = ['cloudflare' + ':workers', 'node:path', 'node:async_hooks', 'node:sqlite', 'cloudflare:other'];
		const { AsyncLocalStorage } = await import(names[2]);
		const storage = new AsyncLocalStorage();
		export default (request, env) => storage.run('kept', async () => new Response([
			(await import(/* @vite-ignore */ names[0])).env === env,
			(await import(await names[1])).join('a', 'b'),
			storage.getStore(),
			'import(text)',
			await import(names[3]).catch((error) => error.message),
		].join()))`, perigee.Limits{})
	const want = `true,a/b,kept,import(text),No such module "node:sqlite": import it by a literal name`
	if w, _, err := invoke(t, r, "f", get("/")); err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v; want %q", w.Body, err, want)
	}
}

func TestEmailHandlerGetsAWarning(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for id, handlers := range map[perigee.RevisionID]string{"mailbox": "email() {}", "framework": "email() {}, tail() {}"} {
		loadJavaScript(t, r, id, "export default { fetch() {}, "+handlers+" }", perigee.Limits{})
		if warning := r.StartWarning(id); strings.Contains(warning, "email() handler is never called") != (id == "mailbox") {
			t.Errorf("%s: got the warning %q", id, warning)
		}
	}
}
