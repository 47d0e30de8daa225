//go:build linux

package paths_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// These tests count round trips. A busy machine only adds time, so each passes as soon as one attempt is fast enough,
// and its limit lies below what the fault makes possible.

// start returns a Path with the function "small" on its worker.
func start(t *testing.T, cfg paths.Config) *paths.Path {
	t.Helper()
	if cfg.Binary = os.Getenv("PERIGEE_LAB"); cfg.Binary == "" {
		t.Skip("lab test: run `make lab` as root")
	}
	if err := lab.Supported(); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("CI must be able to run the lab: %v", err)
		}
		t.Skip(err)
	}
	p, err := paths.Start(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("--- gateway\n%s\n--- worker\n%s", p.Gateway.LogTail(), p.Worker.LogTail())
		}
		must(t, p.Close())
	})
	must(t, p.Deploy(t.Context(), "small", wasmtest.DrainingHandler(0), p.Worker))
	return p
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// expectWithin repeats send until it takes at most the given number of round trips. No attempt may fail.
func expectWithin(t *testing.T, p *paths.Path, roundTrips float64, send func(context.Context) (time.Duration, error)) {
	t.Helper()
	var times []time.Duration
	for began := time.Now(); time.Since(began) < 30*time.Second; {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		took, err := send(ctx)
		cancel()
		must(t, err)
		if times = append(times, took); float64(took) <= roundTrips*float64(p.RTT) {
			return
		}
	}
	t.Errorf("the fastest of %d attempts took %v, want at most %v round trips of %v", len(times), slices.Min(times), roundTrips, p.RTT)
}

func smallPost(p *paths.Path) func(context.Context) (time.Duration, error) {
	return func(ctx context.Context) (time.Duration, error) {
		return paths.Send(ctx, p.Forwarded, "http://small.lab/", 1000)
	}
}

func TestSlowClientsDoNotBlockOtherForwardedRequests(t *testing.T) {
	for name, noUDP := range map[string]bool{"UDP": false, "TCP": true} {
		t.Run(name, func(t *testing.T) {
			p := start(t, paths.Config{RTT: 50 * time.Millisecond, NoUDP: noUDP})
			must(t, p.Deploy(t.Context(), "source", wasmtest.ChunkedHandler(1000, 0), p.Worker))
			must(t, p.Deploy(t.Context(), "sink", wasmtest.DrainingHandler(time.Second), p.Worker))
			stop, err := p.EndlessUploads(t.Context(), "sink", 10)
			must(t, err)
			defer stop()
			stop, err = p.SlowDownloads(t.Context(), "source", 10)
			must(t, err)
			defer stop()
			_, errs := paths.Sample(t.Context(), p.Forwarded, "http://small.lab/", 1000, 20, 100*time.Millisecond)
			must(t, errors.Join(errs...))
			expectWithin(t, p, 1.9, smallPost(p))
		})
	}
}

func TestForwardedPOSTTakesOneRoundTripAndSucceedsDuringWorkerUpgrade(t *testing.T) {
	p := start(t, paths.Config{})
	expectWithin(t, p, 1.5, smallPost(p))
	upgraded := make(chan error, 1)
	go func() {
		_, err := p.Worker.Exec(t.Context(), "node", "upgrade")
		upgraded <- errors.Join(err, cluster.Until(t.Context(), time.Minute, "wait for the old process to exit", func() error {
			if p.Worker.Running() {
				return errors.New("it is still running")
			}
			return nil
		}))
	}()
	for done := false; !done; {
		done = len(upgraded) > 0
		_, errs := paths.Sample(t.Context(), p.Forwarded, "http://small.lab/", 1000, 40, 20*time.Millisecond)
		if err := errors.Join(errs...); err != nil {
			t.Error(err)
		}
	}
	must(t, <-upgraded)
}

func TestDownloadSpeedRecoversAfterPacketLoss(t *testing.T) {
	p := start(t, paths.Config{RTT: 100 * time.Millisecond})
	must(t, p.Deploy(t.Context(), "large", wasmtest.ChunkedHandler(64, 0), p.Worker))
	expectWithin(t, p, 30, func(ctx context.Context) (time.Duration, error) { // Reno needs about 60
		p.SetLoss(0.03)
		lossy, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, _ = paths.Send(lossy, p.Forwarded, "http://large.lab/", 0) // too slow to finish
		p.SetLoss(0)
		return paths.Send(ctx, p.Forwarded, "http://large.lab/", 0)
	})
}

func TestLargeUploadFromDistantClientTakesFewRoundTrips(t *testing.T) {
	p := start(t, paths.Config{RTT: 100 * time.Millisecond})
	must(t, p.Deploy(t.Context(), "sink", wasmtest.DrainingHandler(0), p.Gateway))
	for _, major := range []int{2, 3} {
		expectWithin(t, p, 30, func(ctx context.Context) (time.Duration, error) { // 32 with a fixed window of 256 KiB
			c, closeClient, err := p.DistantClient(major)
			must(t, err)
			took, err := paths.Send(ctx, c, "https://sink.lab/", 8<<20)
			return took, errors.Join(err, closeClient())
		})
	}
}
