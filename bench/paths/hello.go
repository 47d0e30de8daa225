//go:build linux

package main

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func init() { register("hello", measureHelloRate) }

// measureHelloRate compares the request rate of the smallest function with that of the same function under near =
// "client", which turns the measurement of round trips off. It does so once more for a function that lists an origin,
// whose requests are all measured. The functions take short turns, so that other load affects them alike.
func measureHelloRate(ctx context.Context, binary string) error {
	const rounds, turn = 60, 100 * time.Millisecond
	const pin, off, origin = "[placement]\npin = [\"syd\"]\n", "near = \"client\"\n", "outbound = [\"https://never-called.invalid\"]\n"
	s, err := paths.StartShop(ctx, binary)
	if err != nil {
		return err
	}
	defer s.Close()
	manifests := map[string]string{"hello": pin, "hello-off": pin + off, "measured": origin + pin, "measured-off": origin + pin + off}
	for name, manifest := range manifests {
		if err := s.DeployModule(ctx, name, wasmtest.Answer("hello\n"), manifest); err != nil {
			return err
		}
	}
	served := map[string]float64{}
	for round := range 1 + rounds {
		for name := range manifests {
			n, err := countResponses(ctx, s.Clients["syd"], "http://"+name+".lab/", turn)
			if err != nil {
				return err
			}
			if round > 0 { // the first one opens the connections
				served[name] += float64(n)
			}
		}
	}
	printResult("paths_hello_rate_vs_off", served["hello"]/served["hello-off"])
	printResult("paths_measured_rate_vs_off", served["measured"]/served["measured-off"])
	return nil
}

// countResponses returns the number of responses that eight clients get in the given time.
func countResponses(ctx context.Context, c *http.Client, url string, d time.Duration) (int64, error) {
	var clients sync.WaitGroup
	var n atomic.Int64
	errs, end := make([]error, 8), time.Now().Add(d)
	for i := range errs {
		clients.Go(func() {
			for ; errs[i] == nil && time.Now().Before(end); n.Add(1) {
				_, errs[i] = paths.Send(ctx, c, url, 0)
			}
		})
	}
	clients.Wait()
	return n.Load(), errors.Join(errs...)
}
