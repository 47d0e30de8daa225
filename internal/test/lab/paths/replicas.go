//go:build linux

package paths

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// Fault describes what is wrong with the replicas of the function that DeployReplicas deploys.
type Fault struct {
	FailIn perigee.Region // the replica there responds with status 500 at once
	SlowIn perigee.Region // the replica there needs SlowReplicaDelay
}

// SlowReplicaDelay is the duration of a request on a slow replica.
const SlowReplicaDelay = 800 * time.Millisecond

// DeployReplicas deploys the function "replicated" on the gateway and on the worker.
func (p *Path) DeployReplicas(ctx context.Context) error {
	return p.Deploy(ctx, "replicated", faultyHandler(), p.Gateway, p.Worker)
}

// faultyHandler returns a guest that fails if the header Fail-In names its region, and sleeps if Slow-In does. Gateways
// do not look at these headers, so they cannot tell this from a failure of the replica's database.
func faultyHandler() []byte {
	const drop, load, equal, ifThen, end, monotonic = 0x1a, 0x28, 0x46, 0x04, 0x0b, "\x01"
	var m wasmtest.Module
	get := m.Import("http_handler", "get_header_values", "iiiii:I")
	setStatus := m.Import("http_handler", "set_status_code", "i:")
	poll := m.Import("wasi_snapshot_preview1", "poll_oneoff", "iiii:i")
	m.Memory(1, 0)
	m.Data(16, monotonic) // the subscription of poll_oneoff
	m.Data(24, string(binary.LittleEndian.AppendUint64(nil, uint64(SlowReplicaDelay))))
	at := 512
	header := func(name string) []byte { // pushes the first four bytes of a request header
		at += 128
		m.Data(at, name)
		return wasmtest.Cat(wasmtest.Const(0), wasmtest.Const(at), wasmtest.Const(len(name)), wasmtest.Const(at+64), wasmtest.Const(64),
			wasmtest.Call(get), drop, wasmtest.Const(at+64), load, 0, 0)
	}
	region := header("Perigee-Region")
	m.Export("handle_request", 0, m.Func(":I", 0,
		header("Slow-In"), region, equal, ifThen, 0x40,
		wasmtest.Const(0), wasmtest.Const(100), wasmtest.Const(1), wasmtest.Const(200), wasmtest.Call(poll), drop, end,
		header("Fail-In"), region, equal, ifThen, 0x40, wasmtest.Const(http.StatusInternalServerError), wasmtest.Call(setStatus), end,
		wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// Tally counts the responses of the function "replicated".
type Tally struct {
	Requests, Failed int
	Local            int // the gateway's own replica responded
}

// SampleReplicas sends n requests to the function "replicated", one every interval, without waiting for earlier responses.
func (p *Path) SampleReplicas(ctx context.Context, fault Fault, n int, interval time.Duration) (Tally, error) {
	var (
		mu     sync.Mutex // guards tally and failed
		tally  = Tally{Requests: n}
		failed error
		wg     sync.WaitGroup
	)
	for range n {
		wg.Go(func() {
			status, region, err := p.askReplica(ctx, fault)
			mu.Lock()
			defer mu.Unlock()
			failed = errors.Join(failed, err)
			if status != http.StatusOK {
				tally.Failed++
			}
			if region == p.Gateway.Region {
				tally.Local++
			}
		})
		time.Sleep(interval)
	}
	wg.Wait()
	return tally, failed
}

func (p *Path) askReplica(ctx context.Context, fault Fault) (status int, ranIn perigee.Region, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://replicated.lab/", nil)
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Fail-In", string(fault.FailIn))
	r.Header.Set("Slow-In", string(fault.SlowIn))
	resp, err := p.Forwarded.Do(r)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return resp.StatusCode, receipt.Region, err
}
