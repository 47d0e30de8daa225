package kv

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestWriteBehindBacklogIsNotSentWhileOtherRequestsPass(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1")
	s, large := w.service("fra-1"), strings.Repeat("x", 2*group.LargeWriteBytes)
	do := func(ctx context.Context, method, body string) int {
		resp, _ := s.Do(function, "cart", httptest.NewRequestWithContext(ctx, method, "http://cart.state.internal/overload", strings.NewReader(body)))
		defer resp.Body.Close()
		return resp.StatusCode
	}
	done, err := s.groups.Admit(t.Context(), group.PendingWrite{Function: function, Stores: "buckets and queues", Bytes: 1 << 30})
	w.must(err)
	w.until("a large write is refused", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		return do(ctx, "PUT", large) == http.StatusServiceUnavailable
	})
	if read, small := do(t.Context(), "GET", ""), do(t.Context(), "PUT", "small"); read != http.StatusNotFound || small != http.StatusNoContent {
		t.Errorf("a read got %d, and a small write %d", read, small)
	}
	done()
	if status := do(t.Context(), "PUT", large); status != http.StatusNoContent {
		t.Errorf("after the backlog, a large write got %d", status)
	}
}
