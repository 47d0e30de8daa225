package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/node/devcluster"
	wasm "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	concurrentRequestsPerPage = 100                   // concurrent requests per page
	busyLoopDuration          = 20 * time.Millisecond // duration of each request's busy loop
)

// measurePageBurst sends a burst of requests over one connection to a single node and counts the successful responses.
func measurePageBurst(ctx context.Context, cfg devcluster.Config) error {
	f, err := devcluster.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Deploy(ctx, "name = \"page\"\nwasm = \"f.wasm\"\n", busyGuest(busyLoopDuration)); err != nil {
		return err
	}
	s, _, err := f.Operator().Function(ctx, "page")
	if err != nil {
		return err
	}
	client := f.Client(f.Members()[0])
	defer client.CloseIdleConnections()
	if _, err := timeRequest(ctx, client, s.URLs[0]); err != nil { // opens the connection
		return err
	}
	var answered atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for range concurrentRequestsPerPage {
		wg.Go(func() {
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URLs[0], nil)
			if err != nil {
				return
			}
			if resp, err := client.Do(r); err == nil {
				resp.Body.Close()
				if resp.StatusCode == http.StatusOK && resp.ProtoMajor == 2 {
					answered.Add(1)
				}
			}
		})
	}
	wg.Wait()
	fmt.Printf("# last response after %v\npage_of_%d %d\n", time.Since(began).Round(time.Millisecond), concurrentRequestsPerPage, answered.Load())
	return nil
}

// busyGuest returns a guest that busy-loops for d before it responds.
func busyGuest(d time.Duration) string {
	var m wasm.Module
	clock := m.Import("wasi_snapshot_preview1", "clock_time_get", "iIi:i")
	m.Memory(1, 0)
	const drop = 0x1a
	now := func(at int) []byte {
		return wasm.Cat(wasm.Const(1), wasm.Const64(1), wasm.Const(at), wasm.Call(clock), drop)
	}
	load := func(at int) []byte { return wasm.Cat(wasm.Const(at), 0x29, 3, 0) } // i64.load
	m.Export("handle_request", 0, m.Func(":I", 0,
		now(0), wasm.Loop(now(8), load(8), load(0), 0x7d, wasm.Const64(int64(d)), 0x54, 0x0d, 0), // loop until d has elapsed
		wasm.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return string(m.Bytes())
}
