package worker

import (
	"context"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/runtime"
)

// maxSignedTransfers bounds the memory that the slow clients of one function hold on a node. They take none of its instances.
const maxSignedTransfers = 512

// serveSignedURL transfers a blob without loading the revision. It counts as a request without fuel or memory.
func (l *Local) serveSignedURL(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	res, began := edgeproxy.Result{Start: edgeproxy.StartWarm}, time.Now()

	// A gateway that has forwarded the request waits only briefly for this signal, and Begin may have to wait for the
	// budget's coordinator.
	signalAccepted(w)

	running := l.transfers.add(fn.Name, 1)
	defer l.transfers.add(fn.Name, -1)
	if running > maxSignedTransfers { // a refusal would make gateways avoid this node for the function's other requests
		w.Header().Set("Retry-After", "1")
		w.Header().Set("Access-Control-Allow-Origin", "*") // as in the other responses to signed URLs, so that scripts can read it
		http.Error(w, "too many transfers are in progress: try again", http.StatusTooManyRequests)
		return res, nil
	}

	spending, err := l.budgets.For(fn.Name).Begin(ctx, nil)
	if err != nil {
		return res, l.translateError(rev, err)
	}
	defer spending.End()

	m := &meteredWriter{ResponseWriter: w, result: res, isHeadRequest: r.Method == http.MethodHead}
	m.table, m.spending = l.usage, spending
	m.key = usage.Key{
		Function: fn.Name,
		Revision: rev,
		Region:   l.replicator.cfg.Self().Region,
		Caller:   usageCaller(ctx, r),
		Account:  fn.Live.Manifest.Account,
	}
	var in, out countedBody
	m.Meter(func() runtime.Usage {
		return runtime.Usage{Wall: time.Since(began), BytesIn: in.bytes.Load(), BytesOut: out.bytes.Load(), Final: true}
	})
	defer m.finishAfterPanic()

	r = r.WithContext(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		in.ReadCloser, r.Body = r.Body, &in
	}

	// ServeSigned checks the signature, and turns every failure into a response. A timeout or a disconnect therefore has to
	// be taken from ctx.
	resp := l.replicator.cfg.Blobs.ServeSigned(&fn.Live.Manifest, r)
	defer resp.Body.Close()

	out.ReadCloser = resp.Body
	err = context.Cause(ctx)
	if err == nil {
		maps.Copy(m.Header(), resp.Header)
		m.WriteHeader(resp.StatusCode)
		_, err = io.Copy(m, &out)
	}
	m.finishMetering(m.readUsage(), err)
	return res, err
}

type countedBody struct {
	io.ReadCloser
	bytes atomic.Int64
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

// transferCounts has the number of running transfers of each function.
type transferCounts struct {
	mu      sync.Mutex // guards running
	running map[string]int
}

func (t *transferCounts) add(function string, delta int) (now int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running == nil {
		t.running = map[string]int{}
	}
	t.running[function] += delta
	if t.running[function] == 0 {
		delete(t.running, function)
	}
	return t.running[function]
}
