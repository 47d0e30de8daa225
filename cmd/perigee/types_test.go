package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/need"
)

const typedObject = `import { DurableObject } from 'cloudflare:workers';
export class Room extends DurableObject {
  add(n: number) { return this.ctx.storage.sql.exec<{ n: number }>('SELECT ? AS n', n).one().n; }
  async ask(): Promise<number> { return this.env.ROOMS.getByName('other').add(1); }
  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }
}
export default {
  async fetch(request, env) {
    const room = env.ROOMS.jurisdiction('eu').getByName('lobby');
    // @ts-expect-error
    await room.add('one');
    return (await room.add(1)) > 0 ? room.fetch(request) : new Response();
  },
} satisfies Perigee.Handler;
`

const mistypedWorkflowCalls = `import { env, type WorkflowStep } from 'cloudflare:workers';
export async function mistakes(step: WorkflowStep) {
  // @ts-expect-error
  await env.ORDERS.create({ params: { item: 'tea', cents: 'many' } });
  // @ts-expect-error
  await step.sleep('nap', '3 fortnights');
}
`

func TestTemplatesAndObjectsPassTypeChecker(t *testing.T) {
	need.Long(t)
	need.Tool(t, "node")
	tsc, _ := filepath.Abs("../../runtime/lang/node_modules/.bin/tsc")
	if !exists(tsc) {
		t.Skip("needs the TypeScript compiler: run `make lint-js`")
	}
	dir := t.TempDir()
	for _, lang := range []string{"js", "ts", "workflow"} {
		typeUntil(t, dir, "perigee new "+lang+" --lang "+lang+" && '"+tsc+"' -p "+lang, "")
	}
	write(t, filepath.Join(dir, "ts/app.ts"), typedObject)
	write(t, filepath.Join(dir, "ts/perigee.toml"), "name = 'ts'\nsource = 'app.ts'\n[objects.Room]\nbindings = ['ROOMS']\n")
	typeUntil(t, dir, "perigee types ts && '"+tsc+"' -p ts --skipLibCheck false", "")

	if err := os.CopyFS(filepath.Join(dir, "orders"), os.DirFS("../../examples/orders")); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "orders/mistakes.ts"), mistypedWorkflowCalls)
	typeUntil(t, dir, "cp ts/tsconfig.json orders && perigee types orders && '"+tsc+"' -p orders --skipLibCheck false", "")
}

func TestPythonTemplateRunsInCPythonAndDeploysOnlyItsApp(t *testing.T) {
	need.Long(t)
	need.Tool(t, "python3")
	dir := filepath.Join(t.TempDir(), "shop")
	typeUntil(t, filepath.Dir(dir), "perigee new shop --lang python && perigee types shop", "")
	typeUntil(t, dir, `python3 -c 'import app, perigee.testing as t; assert app.handler(t.make_request(headers={"Perigee-Region": "fra"})).body == "hello from fra\n"'`, "")
	typeUntil(t, dir, `python3 -c 'import perigee; perigee.Bucket("carts").get("anna")' 2>&1 | grep 'RuntimeError: .*perigee dev'`, "")
	p, err := project.Load(dir, project.Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(func(program *source.Program) error {
		for name, text := range program.Files {
			if strings.HasPrefix(string(text), source.CPythonHeader) || strings.HasSuffix(name, "test_app.py") {
				t.Errorf("%s is deployed", name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(archive.Notes) > 0 {
		t.Errorf("warnings: %q", archive.Notes)
	}
}

func TestTypesDoesNotOverwriteUsersOwnPackage(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "perigee/__init__.py", "mine = True\n")
	if err := writePythonPackage("perigee"); err == nil || exists("perigee/testing.py") {
		t.Errorf("got %v", err)
	}
}
