// Command disk counts the writes that fail on a small disk while history and compiled code would fill it many times. It mounts
// a tmpfs, so it runs in a mount namespace of its own. See ../README.md.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	codeDir = "../bin/benchmarks/disk-code" // keeps the compiled engine between runs

	// With their default limits, the histories of these stores would grow to 2.7 GiB.
	databases, objects = 10, 10
	rowBytes           = 500_000
	writesPerDeploy    = 100
	objectEvery        = 17 // an object keeps a sixteenth of a database's history
)

const app = `import { DurableObject } from 'cloudflare:workers';
const create = 'CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, body)';
const save = 'INSERT OR REPLACE INTO t VALUES (1, randomblob(%d))';
export class Room extends DurableObject {
  save() { this.ctx.storage.sql.exec(create + ';' + save); }
}
export default {
  async fetch(request, env) {
    const name = new URL(request.url).pathname.slice(1);
    if (name.startsWith('DB')) await env[name].exec(create + '\n' + save);
    if (name.startsWith('room')) await env.ROOMS.getByName(name).save();
    return new Response('ok');
  },
};
`

func main() {
	diskMiB := flag.Int("mib", 256, "size of the disk")
	fills := flag.Int("fills", 10, "how many times the history would fill the disk")
	flag.Parse()
	if err := run(*diskMiB<<20, *fills); err != nil {
		log.Fatal(err)
	}
}

func run(diskBytes, fills int) error {
	dir, err := os.MkdirTemp("", "perigee-disk-")
	if err != nil {
		return err
	}
	defer os.Remove(dir)
	if err := serve.Run(exec.Command("mount", "-t", "tmpfs", "-o", fmt.Sprint("mode=700,size=", diskBytes), "disk", dir)); err != nil {
		return err
	}
	defer exec.Command("umount", "-l", dir).Run()

	addr, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	started, err := serve.StartNodeWithCode(ctx, serve.Binary{}, dir, addr, codeDir)
	defer func() {
		cancel()
		if started != nil && started.Process != nil {
			_ = started.Process.Wait()
		}
	}()
	if err != nil {
		return err
	}
	return node{started, dir}.measure(ctx, fills*diskBytes/rowBytes+1)
}

type node struct {
	*serve.Node
	dir string
}

func (n node) measure(ctx context.Context, writes int) error {
	settings := "source = \"app.js\"\nobjects.Room.bindings = [\"ROOMS\"]\n"
	for i := range databases {
		settings += fmt.Sprintf("sql.db%d.binding = \"DB%[1]d\"\n", i)
	}
	if err := n.deploy(ctx, "docs", "app.js", fmt.Appendf(nil, app, rowBytes), settings); err != nil {
		return err
	}
	if err := n.SaveCode(codeDir); err != nil {
		return err
	}

	var failedWrites, deploys, failedDeploys int
	for i := range writes {
		store := fmt.Sprint("DB", i%databases)
		if i%objectEvery == 0 {
			store = fmt.Sprint("room", i%objects)
		}
		if err := n.write(ctx, store); err != nil {
			log.Printf("write %d: %v", i, err)
			failedWrites++
		}

		if i%writesPerDeploy == 0 {
			deploys++
			if err := n.deploy(ctx, "api", "f.wasm", module(deploys), `wasm = "f.wasm"`); err != nil {
				log.Printf("deploy %d: %v", deploys, err)
				failedDeploys++
			}
		}
	}

	fmt.Println("disk_written_mib", writes*rowBytes>>20)
	fmt.Println("disk_writes", writes)
	fmt.Println("disk_failed_writes", failedWrites)
	fmt.Println("disk_deploys", deploys)
	fmt.Println("disk_failed_deploys", failedDeploys)
	return nil
}

func (n node) deploy(ctx context.Context, name, file string, content []byte, settings string) error {
	dir := filepath.Join(n.dir, name)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, file), content, 0o600)); err != nil {
		return err
	}
	return n.DeployDir(ctx, name, settings, "--rollout", "all")
}

func (n node) write(ctx context.Context, store string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.Addr+"/"+store, nil)
	if err != nil {
		return err
	}
	r.Host = "docs.test"

	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && string(body) != "ok" {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// module returns a handler whose machine code is large and differs for each build.
func module(build int) []byte {
	const load, store, alignment = 0x28, 0x36, 2
	loads := bytes.Repeat([]byte{load, alignment, 0}, 100)

	var m wasmtest.Module
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0, wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	for range 150 {
		m.Func("ii:", 0, wasmtest.Const(build), loads, wasmtest.Const(0), store, alignment, 0)
	}
	return m.Bytes()
}
