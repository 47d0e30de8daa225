package project

import (
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
)

func workerWith(members, manifest string) files {
	return files{"wrangler.json": `{"name": "shop", "main": "a.js", ` + members + `}`, "a.js": worker, "perigee.toml": manifest}
}

func TestJurisdictionOfEveryStoreBindsOrIsRefused(t *testing.T) {
	const database = `"d1_databases": [{"binding": "X", "database_name": "a", "jurisdiction": "eu"}]`
	for _, store := range []string{
		database,
		`"kv_namespaces": [{"binding": "X", "jurisdiction": "eu"}]`,
		`"queues": {"consumers": [{"queue": "x", "jurisdiction": "eu"}]}`,
		`"exports": {"X": {"type": "durable-object", "jurisdiction": "eu"}}`,
	} {
		expectLoaded(t, workerWith(store, ""), Options{}, "refused", `placement.residency = ["eu27"]`)
		expectLoaded(t, workerWith(store, "placement.residency = ['fra']"), Options{}, `"group":"eu27"}`)
	}

	borrowed := workerWith(database, "placement.residency = ['fra']\nsql.a.function = 'crm'")
	expectLoaded(t, borrowed, Options{}, "[database a]", `"owner":"crm"`)
	expectLoaded(t, workerWith(database, "wrangler.ignore = ['X']"), Options{}, "!jurisdiction")
	expectLoaded(t, workerWith(`"r2_buckets": [{"binding": "X", "jurisdiction": "eu"}]`, ""), Options{}, "refused")
	expectLoaded(t, workerWith(`"d1_databases": [{"binding": "X"}], "previews": {`+database+`}`, ""), previewOptions, "refused", "jurisdiction")
}

func TestExportsDeclareObjectsAndKeepTheirNamespaces(t *testing.T) {
	const created = `"B": {"type": "durable-object", "storage": "sqlite"}`
	const renamed = created + `, "A": {"type": "durable-object", "state": "renamed", "renamed_to": "B"}`
	const deleted = `"B": {"type": "durable-object", "state": "deleted"}`
	const bindB = `, "durable_objects": {"bindings": [{"name": "X", "class_name": "B"}]}`
	exports := func(entries, others string) files { return workerWith(`"exports": {`+entries+`}`+others, "") }
	after := func(class, namespace string) Options {
		return Options{DeployedObjects: map[string]perigee.ObjectClass{class: {Namespace: namespace}}}
	}

	expectLoaded(t, exports(created, ""), Options{}, `"objects":{"B":{}}`, "!ignored")
	expectLoaded(t, exports(created, `, "env": {"staging": {}}`), stagingOptions, `"objects":{"B":{}}`)
	expectLoaded(t, exports(renamed, ""), Options{}, `"objects":{"B":{"namespace":"A"}}`)
	expectLoaded(t, exports(renamed, ""), after("A", "First"), `"objects":{"B":{"namespace":"First"}}`)
	expectLoaded(t, exports(created, ""), after("B", "A"), `"objects":{"B":{"namespace":"A"}}`)
	expectLoaded(t, exports(deleted, ""), after("B", "A"), `"objects":{"B":{"namespace":"A","deleted":true}}`)

	// The deployed function has a class of the new name already.
	expectLoaded(t, exports(renamed, bindB), after("B", ""), `"objects":{"B":{"bindings":["X"]}}`)

	expectLoaded(t, exports(deleted, bindB), Options{}, "refused", "which exports has deleted")
	expectLoaded(t, exports(created, `, "migrations": [{"tag": "1"}]`), Options{}, "refused", "remove one of the two")
	expectLoaded(t, exports(`"A": {"type": "durable-object", "state": "renamed", "renamed_to": "C"}`, ""), Options{}, "refused", "no such class")
	expectLoaded(t, exports(`"A": {"type": "durable-object", "state": "expecting-transfer"}`, ""), Options{}, "refused", "cannot move between functions")
}

func TestBasePathMovesTheFiles(t *testing.T) {
	assets := func(base string) files {
		return workerWith(`"assets": {"directory": "public", "base_path": "`+base+`"}`, "")
	}

	expectLoaded(t, assets("a//b/../docs/"), Options{}, `"base_path":"/a/docs"`)
	expectLoaded(t, assets("/"), Options{}, "!base_path")
	expectLoaded(t, assets("https://example.com/docs"), Options{}, "refused", "invalid path")
}

func TestPreviewsKeyAppliesOnlyToPreviews(t *testing.T) {
	const members = `"vars": {"A": "live", "B": "live"}, "d1_databases": [{"binding": "DB", "database_name": "orders"}],
		"services": [{"binding": "API", "service": "api"}],
		"previews": {
			"vars": {"A": "test"}, "d1_databases": [{"binding": "DB", "database_name": "orders-test"}],
			"kv_namespaces": [{"binding": "LOG"}], "services": [{"binding": "API", "service": "api-test"}]}`

	expectLoaded(t, workerWith(members, ""), previewOptions, `"env":{"A":"test"}`, `"resource":"orders"`, `"resource":"log"`, `"outbound":["fn:api-test"]`)
	expectLoaded(t, workerWith(members, ""), Options{}, `"A":"live"`, "!test", "!ignored")
}

func TestVersionMetadataIsBoundUnlessTheProjectReplacesIt(t *testing.T) {
	const members = `"version_metadata": {"binding": "V"}`

	expectLoaded(t, workerWith(members, "wrangler.ignore = ['V']"), Options{}, "!version")
	expectLoaded(t, workerWith(members, "wrangler.bindings.V = './a.js'"), Options{}, "!version")
}

func TestFederatedCredentialsAreNoBindingAndOnlyWarn(t *testing.T) {
}

func TestWranglerBuildRunsInItsDirectory(t *testing.T) {
	dir := workerWith(`"build": {"command": "make", "cwd": "it's/here"}`, "").write(t)
	p, err := Load(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if p.Manifest.Build != "make" || p.BuildDir() != filepath.Join(dir, "it's", "here") {
		t.Errorf("runs %q in %s", p.Manifest.Build, p.BuildDir())
	}
}

func TestTemporalIsNamedIfTheDatePromisesIt(t *testing.T) {
	const warning, promised = "a.js uses Temporal", `"compatibility_date": "2026-12-01"`
	const use = "export default { fetch: () => new Response(Temporal.Now.instant()) };"
	project := func(members, code string) files {
		return workerWith(members, "").with(files{
			"a.js":                            code,
			"node_modules/temporal/index.js":  "export const Temporal = { Now: {} }",
			"node_modules/temporal/global.js": "import { Temporal } from './index.js'; Object.defineProperty(globalThis, 'Temporal', { value: Temporal })",
		})
	}

	expectPacked(t, project(promised, use), warning)
	expectPacked(t, project(`"compatibility_flags": ["temporal"]`, use), warning)
	expectPacked(t, project(`"compatibility_date": "2026-11-30"`, use), "!"+warning)
	expectPacked(t, project(promised, use).with(files{"perigee.toml": "runtime = 'v8'"}), "!"+warning)
	for _, quiet := range []string{
		"import { Temporal } from 'temporal';" + use,
		"import 'temporal/global.js';" + use,
		"export default { fetch: () => new Response(typeof Temporal === 'undefined' ? Date.now() : Temporal.Now.instant()) }",
		"export default { fetch: () => new Response('Temporal.Now.instant()') }",
	} {
		expectPacked(t, project(promised, quiet), "!"+warning)
	}
}

func TestDenoKVIsNamedUnlessTheProgramTestsForIt(t *testing.T) {
	const warning, removed = "main.ts calls Deno.openKv", "deno-without-kv.ts"
	handler := func(code string) files { return files{"main.ts": "Deno.serve(async () => { " + code + " })"} }
	inDeno := files{"deno.json": "{}"}

	expectPacked(t, handler("return (await Deno.openKv()).get([])").with(inDeno), warning, "!"+removed)
	expectPacked(t, handler("return Deno.openKv()"), warning)
	expectPacked(t, handler("return typeof Deno !== 'undefined' && Deno.openKv()"), "!"+warning)
	expectPacked(t, handler("let kv; try { kv = await Deno.openKv() } catch { kv = new Map() }; return kv").with(inDeno), "!"+warning)
	for _, test := range []string{"typeof Deno.openKv === 'function'", "'openKv' in Deno", "Deno.openKv"} {
		expectPacked(t, handler("return "+test+" ? Deno.openKv() : new Map()").with(inDeno), "!"+warning, removed)
	}
}
