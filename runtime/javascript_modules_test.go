package runtime_test

import (
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
)

func TestImportMetaIsAnOrdinaryObject(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptProjectSpec(t, "app.js", map[string]string{
		"library.js": `export const meta = import.meta; import.meta.own = 1;`,
		"app.js": `import { meta } from './library.js';
			const attempt = (f) => { try { return f() } catch (e) { return e.name } };
			const { url } = import.meta;
			export default { fetch: () => Response.json([
				url, meta.url, meta.own, import.meta.own, import.meta.main, meta.main, import.meta['filename'], typeof import
					.meta,
				attempt(() => import.meta.hot.accept()), import.meta.env.MODE, import.meta.env?.OTHER, 'import.meta.hot',
			]) };`,
	}, source.Options{Platform: source.Platform{Define: map[string]string{"import.meta.env.MODE": `"defined"`}}}))
	f.expect("a", "", "/", `["file:///app.js","file:///library.js",1,null,true,false,"/app.js","object","TypeError","defined",null,"import.meta.hot"]`)
}

// Libraries classify values with these classes. The expected names are those of workerd.
func TestRemoteValuesHaveTheClassesOfWorkers(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, `import * as workers from 'cloudflare:workers';
		const classOf = (value) => ['RpcStub', 'RpcPromise', 'RpcProperty', 'ServiceStub'].filter((name) => value instanceof workers[name]) + ('then' in value ? '.then' : '');
		export class Room {}
		export default { fetch(request, env) {
			const room = workers.exports.Room.getByName('a'), stub = new workers.RpcStub({ method() {} });
			return new Response([room, room.method, stub, stub.method, stub.method(), env.OTHER, env.OTHER.method, {}].map(classOf).join());
		} };`, source.Options{Classes: []string{"Room"}, Platform: source.Platform{
		Modules: []string{"namespaces", "service"},
		Data: map[string]any{"config": map[string]any{
			"namespaces": map[string]string{"Room": "Room"},
			"bindings":   []map[string]string{{"name": "OTHER", "type": "service", "resource": "other"}},
		}},
	}}))
	f.expect("a", "", "/", "ServiceStub,RpcProperty.then,RpcStub,RpcProperty.then,RpcPromise.then,ServiceStub,RpcProperty.then,")
}
