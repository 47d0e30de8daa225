//go:build linux

package cluster_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
)

const storesManifest = `name = "shop"
source = "app.js"
placement.pin = ["mad"]
sql.main.binding = "DB"
objects.Cart.bindings = ["CARTS"]
[blob.files]
`

// storesApp serves /STORE/OPERATION/KEY for a database, a blob store and an object.
const storesApp = `import { DurableObject } from 'cloudflare:workers';
const size = 1 << 20;
export class Cart extends DurableObject {
  put(key) { return this.ctx.storage.put(key, new Uint8Array(size).fill(1)); }
  async has(key) { return (await this.ctx.storage.get(key))?.length === size; }
  remind() { return this.ctx.storage.setAlarm(Date.now() + 3000); }
  alarm() { return this.put('alarm'); }
}
const stores = ({ DB, FILES, CARTS }) => ({
  object: CARTS.getByName('a'),
  sql: {
    create: () => DB.exec('CREATE TABLE t (key PRIMARY KEY, value)'),
    put: (key) => DB.prepare('INSERT OR REPLACE INTO t VALUES (?, randomblob(?))').bind(key, size).run(),
    has: async (key) => (await DB.prepare('SELECT length(value) AS n FROM t WHERE key = ?').bind(key).first('n')) === size,
  },
  blob: {
    put: (key) => FILES.put(key, new Uint8Array(size)),
    has: async (key) => (await (await FILES.get(key))?.arrayBuffer())?.byteLength === size,
    delete: (key) => FILES.delete(key),
    deleteMany: () => FILES.delete(Array.from({ length: 500 }, (_, i) => String(i).padEnd(1000, '-'))),
  },
});
export default {
  async fetch(request, env) {
    const [, store, operation, key] = new URL(request.url).pathname.split('/');
    if (!store) return new Response('ok');
    try {
      return new Response((await stores(env)[store][operation](key)) === false ? 'missing' : 'ok');
    } catch (e) {
      return new Response(e.message);
    }
  },
};
`

// TestFullDiskKeepsDatabasesBlobsAndObjectsReadable is TestFullDiskRefusesStateWrites for the other kinds of data.
func TestFullDiskKeepsDatabasesBlobsAndObjectsReadable(t *testing.T) {
	s := begin(t, "fra")
	ctx, dir := t.Context(), t.TempDir()
	mad, err := s.Join(ctx, "mad-1", "mad", lab.NodeConfig{Disk: 320 * perigee.MiB})
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	s.must(os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(storesManifest), 0o644))
	s.must(os.WriteFile(filepath.Join(dir, "app.js"), []byte(storesApp), 0o644))
	_, err = s.member("fra").Exec(ctx, "deploy", dir, "--timeout", "10m")
	s.must(err)
	client := mad.Gateway()
	defer client.CloseIdleConnections()
	call := func(path, want string) error {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://shop.lab/"+path, nil) // the URL is valid
		resp, err := client.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err == nil && string(text) != want && (want == "ok" || !strings.Contains(string(text), want)) {
			err = fmt.Errorf("%s = %q, want %q", path, text, want)
		}
		return err
	}
	await := func(path, want string) {
		t.Helper()
		s.until(time.Minute, path, func() error { return call(path, want) })
	}
	inAllStores := func(operation, want string) {
		t.Helper()
		for _, store := range []string{"sql/", "object/", "blob/"} {
			await(store+operation, want)
		}
	}
	run := func(script string) {
		t.Helper()
		_, err := mad.Run(ctx, "sh", "-c", script)
		s.must(err)
	}
	const fill, blobs = "cat /dev/zero >> data/fill; ", 60
	await("sql/create", "ok")
	inAllStores("put/before", "ok")
	for i := range blobs {
		await(fmt.Sprint("blob/put/", i), "ok")
	}

	// Below the reserve, deleting blobs makes room.
	s.until(time.Minute, "the node reports its disk", func() error {
		run(fill + "truncate -s -24M data/fill")
		if out, err := s.member("fra").Exec(ctx, "status"); !strings.Contains(out, "disk_reserve") {
			return fmt.Errorf("%q, %v", out, err)
		}
		return nil
	})
	inAllStores("has/before", "ok")
	for i := range blobs {
		await(fmt.Sprint("blob/delete/", i), "ok")
	}
	inAllStores("put/deleted", "ok")

	// With no byte left, deletions use up the write-ahead log, and then the replica cannot even be elected.
	await("object/remind", "ok")
	for _, path := range []string{"blob/deleteMany", "blob/delete/none"} {
		s.until(time.Minute, "the replica fails", func() error {
			run(fill + "true")
			return call(path, "full")
		})
	}
	inAllStores("put/full", "disk")
	inAllStores("has/before", "ok")

	run("rm data/fill")
	inAllStores("put/after", "ok")
	await("object/has/alarm", "ok")
	mad.Kill()
	s.must(mad.Restart(ctx))
	for _, key := range []string{"before", "deleted", "after"} {
		inAllStores("has/"+key, "ok")
	}
}
