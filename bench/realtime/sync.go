//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/coder/websocket"
	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	syncSourceDir   = "bench/realtime/testdata/sync"
	syncPackagesDir = packagesDir + "/sync/node_modules" // where the Makefile installs Yjs
	syncClients     = 4
)

// editing is the output of edits.mjs.
type editing struct {
	Updates  [][]byte
	Document string
}

// measureSync has one client of a Yjs document make edits, each of which the others must receive before the next. Then more
// clients join, and get the whole document.
func (b *bench) measureSync(ctx context.Context, dir string) error {
	app := filepath.Join(dir, "sync")
	edits, err := prepareSync(ctx, app)
	if err != nil {
		return err
	}
	return b.withSyncServers(ctx, dir, app, func(servers [2]server) error {
		var editCPU, joinCPU, delays [2][]time.Duration
		for round := range 1 + b.scaled(7) {
			for i, s := range servers {
				result, err := s.edit(ctx, fmt.Sprint("document", round), edits)
				if err != nil {
					return fmt.Errorf("%ssync: %w", s.prefix, err)
				}
				if round > 0 { // the first round is the warm-up
					editCPU[i], joinCPU[i] = append(editCPU[i], result.editCPU), append(joinCPU[i], result.joinCPU)
					delays[i] = append(delays[i], result.delays...)
				}
			}
		}
		for i, s := range servers {
			printQuantiles(s.prefix+"sync_edit", delays[i])
			printFigure(s.prefix+"sync_edit_cpu_ms", stats.Median(editCPU[i]).Seconds()*1000)
			printFigure(s.prefix+"sync_join_cpu_ms", stats.Median(joinCPU[i]).Seconds()*1000)
		}
		printFigure("sync_edit_cpu_vs_workerd", stats.Median(editCPU[1]).Seconds()/stats.Median(editCPU[0]).Seconds())
		printFigure("sync_join_cpu_vs_workerd", stats.Median(joinCPU[1]).Seconds()/stats.Median(joinCPU[0]).Seconds())
		return nil
	})
}

// prepareSync puts the program and its packages into app, and returns the edits.
func prepareSync(ctx context.Context, app string) (edits editing, err error) {
	err = errors.Join(os.CopyFS(app, os.DirFS(syncSourceDir)), os.CopyFS(filepath.Join(app, "node_modules"), os.DirFS(syncPackagesDir)))
	if err != nil {
		return edits, err
	}
	output, err := exec.CommandContext(ctx, "node", filepath.Join(app, "edits.mjs")).Output()
	if err != nil {
		return edits, fmt.Errorf("run edits.mjs: %w", err)
	}
	err = json.Unmarshal(output, &edits)
	return edits, err
}

const syncWorkerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "app", worker = (
      modules = [(name = "app", esModule = embed "bundle.js")], compatibilityDate = "2026-04-01",
      durableObjectNamespaces = [(className = "Room", uniqueKey = "room", enableSql = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "ROOMS", durableObjectNamespace = "Room")],
    )),
    (name = "disk", disk = (path = %q, writable = true)),
  ],
  sockets = [(name = "http", address = %q, http = (), service = "app")],
);
`

// withSyncServers is withServers for the program in app.
func (b *bench) withSyncServers(ctx context.Context, dir, app string, use func([2]server) error) error {
	primary := filepath.Join(dir, "workerd")
	bundle := esbuild.Build(esbuild.BuildOptions{
		EntryPoints: []string{filepath.Join(app, "worker.js")},
		Outfile:     filepath.Join(primary, "bundle.js"),
		Write:       true,
		Bundle:      true,
		Format:      esbuild.FormatESModule,
		External:    []string{"cloudflare:*"},
	})
	if len(bundle.Errors) > 0 {
		return fmt.Errorf("bundle for workerd: %s", bundle.Errors[0].Text)
	}
	addr, err := freeport.Addr(b.host)
	if err != nil {
		return err
	}
	process, err := serve.StartWorkerd(ctx, packagesDir, primary, fmt.Sprintf(syncWorkerdConfig, primary, addr))
	if err != nil {
		return err
	}
	defer func() { _ = process.Process.Kill(); _ = process.Wait() }()
	return b.withCluster(ctx, filepath.Join(dir, "perigee"), 1, func(c *survive.Cluster) error {
		if err := serve.Run(c.Command(ctx, "deploy", app, "--timeout", "10m")); err != nil {
			return err
		}
		url, host := c.Gateway(0, "sync")
		servers := [2]server{
			{prefix: "workerd_", addr: addr, host: "sync.test", pid: process.Process.Pid},
			{addr: strings.TrimPrefix(url, "http://"), host: host, pid: c.PID(0)},
		}
		for _, s := range servers {
			if err := serve.Await(ctx, s.addr, s.host, "/"); err != nil {
				return err
			}
		}
		return use(servers)
	})
}

type syncResult struct {
	editCPU, joinCPU time.Duration // the server's CPU time for each edit and for each client that joins
	delays           []time.Duration
}

// edit makes the edits in a new room, and checks the document that results.
func (s server) edit(ctx context.Context, room string, edits editing) (result syncResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, messageTimeout)
	defer cancel()
	clients, err := s.openDocument(ctx, room)
	if err != nil {
		return result, err
	}
	pids := []int{s.pid}
	before := serve.ThreadTimes(pids)
	for _, update := range edits.Updates {
		sent := time.Now()
		if err := clients[0].conn.Write(ctx, websocket.MessageBinary, update); err != nil {
			return result, err
		}
		for _, c := range clients[1:] {
			if got, err := c.next(ctx); err != nil || got != string(update) {
				return result, errors.Join(err, errors.New("a client did not get the update"))
			}
		}
		result.delays = append(result.delays, time.Since(sent))
	}
	result.editCPU = serve.CPUSince(before, pids) / time.Duration(len(edits.Updates))
	before = serve.ThreadTimes(pids)
	late, err := s.openDocument(ctx, room)
	if err != nil {
		return result, err
	}
	result.joinCPU = serve.CPUSince(before, pids) / syncClients
	_, err = late[0].exchange(ctx, "document", edits.Document, late[0])
	for _, c := range append(clients, late...) {
		_ = c.conn.CloseNow() // the room is not used again
	}
	return result, err
}

// openDocument connects clients to a room, and waits until each has the document.
func (s server) openDocument(ctx context.Context, room string) ([]socket, error) {
	clients, err := s.join(ctx, room, 1, syncClients)
	for i := 0; err == nil && i < len(clients); i++ {
		_, err = clients[i].next(ctx)
	}
	return clients, err
}

// next waits for a message.
func (s socket) next(ctx context.Context) (string, error) {
	select {
	case got, open := <-s.received:
		if !open {
			return "", errors.New("the socket has closed")
		}
		return got.text, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
