package devcluster_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

// Messages may arrive at nodes where the function is not allowed. In the benchmark run, eight clients send for a while,
// and eight more write directly to the engine for comparison.
func TestExternalQueueMessagesAreDelivered(t *testing.T) {
	t.Parallel()
	messages := 100
	if os.Getenv("PERIGEE_FIGURES") != "" {
		messages = 2000
	}
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "wdc"}})
	m, archive := hello(t, perigee.Policy{Residency: []string{"eu"}})
	m.On = []perigee.Trigger{{Queue: "mail", Path: "/send", Key: queueformat.DigestOf("secret")}}
	deploy(t, f, m, archive)
	before := used(t, f)
	far := f.Client(f.Member("wdc-1"))
	if status, err := send(t, far, "wrong"); status != http.StatusUnauthorized {
		t.Fatalf("with a wrong key: %d, %v", status, err)
	}
	if status, err := send(t, far, "secret"); status != http.StatusAccepted {
		t.Fatalf("through a node that may not have it: %d, %v", status, err)
	}
	alone := engineRate(t)
	client, began := f.Client(f.Member("fra-1")), time.Now()
	eight(messages, func() {
		if status, err := send(t, client, "secret"); status != http.StatusAccepted {
			t.Errorf("%d, %v", status, err)
		}
	})
	eventually(t, time.Minute, "all came", func() error {
		list, err := f.Operator().Queues(t.Context(), "hello")
		if err != nil || len(list) != 1 || list[0].Waiting+list[0].Dead > 0 {
			return fmt.Errorf("%+v, %v", list, err)
		}
		return nil
	})
	rate := float64(messages) / time.Since(began).Seconds()
	if n := used(t, f) - before; n != int64(messages)+1 {
		t.Errorf("the function had %d requests for %d messages", n, messages+1)
	}
	if os.Getenv("PERIGEE_FIGURES") != "" {
		alone = (alone + engineRate(t)) / 2
		t.Logf("%.0f messages/s, and %.0f writes/s to the engine", rate, alone)
		t.Logf("FIGURE queue_per_s_vs_nats %.2f", rate/alone)
	}
}

func send(t *testing.T, client *http.Client, key string) (int, error) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://hello.localhost/.well-known/perigee/queue/mail", strings.NewReader(strings.Repeat("x", 100)))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Authorization", "Bearer "+key)
	resp, err := client.Do(r)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

// eight runs a function n times in total, on eight goroutines.
func eight(n int, do func()) {
	var left atomic.Int64
	left.Store(int64(n))
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for left.Add(-1) >= 0 {
				do()
			}
		})
	}
	all.Wait()
}

// engineRate returns the acknowledged writes per second of eight clients of the engine.
func engineRate(t *testing.T) float64 {
	writes := 100
	if os.Getenv("PERIGEE_FIGURES") != "" {
		writes = 1000
	}
	e, err := nats.Open(nats.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	b, err := e.Create(nats.Info{Function: "f", Name: "b"})
	if err != nil {
		t.Fatal(err)
	}
	var n atomic.Int64
	began := time.Now()
	eight(writes, func() {
		if _, err := b.Put(&store.Entry{Key: fmt.Sprint(n.Add(1)), Value: make([]byte, 100)}); err != nil {
			t.Error(err)
		}
	})
	return float64(writes) / time.Since(began).Seconds()
}
