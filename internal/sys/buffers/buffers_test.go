package buffers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

func newBudget() *Budget { return &Budget{size: 128 * mib} }

func newLease(b *Budget, function string, request any) *Lease {
	_, l := b.Begin(context.Background(), Caller{Function: function, Request: request})
	return l
}

func TestGrowingCallsFinishWithinTheBound(t *testing.T) {
	for _, functions := range []int{1, 5} {
		synctest.Test(t, func(t *testing.T) {
			b := newBudget()
			// The reserve, the shares, and the excess of one request for each of at most two functions.
			bound := b.size + int64(min(functions, 3))*b.share() + int64(min(functions, 2))*(minRequestBytes+64*mib)

			var calls sync.WaitGroup
			for i := range 300 {
				calls.Go(func() {
					l, random := newLease(b, fmt.Sprint(i%functions), i/16), rand.New(rand.NewPCG(1, uint64(i)))
					defer l.Release()
					for range 64 {
						err := l.Grow(t.Context(), random.IntN(mib))
						if bytes, _ := b.Stats(); err != nil || bytes > bound {
							t.Errorf("%d MiB are leased: %v", bytes/mib, err)
							return
						}
						time.Sleep(time.Duration(random.IntN(1000)))
					}
				})
			}
			calls.Wait()

			if len(b.accounts) > 0 || b.shared != 0 || b.small != 0 {
				t.Errorf("%d accounts with %d and %d bytes are left", len(b.accounts), b.shared, b.small)
			}
		})
	}
}

func TestWhoWaitsForAStalledRequest(t *testing.T) {
	b := newBudget()
	for i := range 16 {
		if !newLease(b, "report", "stalled").TryGrow(8 * mib) {
			t.Fatalf("value %d waits for those of its own request", i)
		}
	}

	for _, c := range []struct {
		name, function string
		bytes          int
		urgent, waits  bool
	}{
		{"a large call", "report", 2 * mib, false, true},
		{"a small call", "report", mib, false, false},
		{"a call with a lock", "report", 2 * mib, true, false},
		{"another function", "shop", 256 * mib, false, false},
	} {
		l := newLease(b, c.function, nil)
		if c.urgent {
			l.MarkUrgent()
		}
		if waits := !l.TryGrow(c.bytes); waits != c.waits {
			t.Errorf("%s: waits = %t", c.name, waits)
		}
		l.Release()
	}

	if !newLease(b, "report", "stalled").TryGrow(8*mib) || newLease(b, "report", "stalled").TryGrow(8*mib) {
		t.Error("a request must exceed its limit by exactly one call")
	}
}

func TestBusyFunctionsLeaveRoomForSmallCalls(t *testing.T) {
	b := newBudget()
	for function := range 5 {
		for newLease(b, fmt.Sprint(function), nil).TryGrow(mib) {
		}
	}
	if !newLease(b, "shop", nil).TryGrow(mib) {
		t.Error("the reserve is used up")
	}
}

func TestRefusalIsReportedForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget()
		newLease(b, "report", nil).TryGrow(100 * mib)

		ctx, _ := b.Begin(t.Context(), Caller{Function: "report"})
		if _, err := ReadAll(ctx, strings.NewReader(strings.Repeat("x", mib)), 2); !errors.Is(err, ErrExhausted) {
			t.Errorf("got %v", err)
		}
		if got := b.Refused(time.Now()); !slices.Equal(got, []string{"report"}) || b.Refused(time.Now().Add(2*time.Minute)) != nil {
			t.Errorf("refused: %q", got)
		}
	})
}

func TestLeaseLastsAsLongAsItsResponse(t *testing.T) {
	for name, end := range map[string]func(*http.Response, context.CancelFunc){
		"read":   func(resp *http.Response, _ context.CancelFunc) { _, _ = io.Copy(io.Discard, resp.Body) },
		"close":  func(resp *http.Response, _ context.CancelFunc) { resp.Body.Close() },
		"cancel": func(_ *http.Response, cancel context.CancelFunc) { cancel() },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBudget()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			resp, err := b.Serve(ctx, Caller{}, &http.Request{}, func(r *http.Request) (*http.Response, error) {
				body := io.NopCloser(strings.NewReader(strings.Repeat("x", mib)))
				return &http.Response{ContentLength: mib, Body: body}, From(r.Context()).Grow(ctx, 4*mib)
			})
			before, _ := b.Stats()
			end(resp, cancel)
			synctest.Wait()

			if after, _ := b.Stats(); err != nil || before != mib || after != 0 {
				t.Errorf("%s: %d bytes before and %d after, %v", name, before, after, err)
			}
		})
	}
}
