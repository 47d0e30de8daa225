package runtime

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// Everything from which a guest could learn of another request's write is an input of its Scope, and ends its proof that the
// primary is current. An input counts before the guest can see it. The outbound transport reports responses itself.

// inputBody reports the bytes of a request's body as inputs.
type inputBody struct {
	io.ReadCloser
	q     *invocation
	empty bool // its end is no news
}

func (b inputBody) Read(p []byte) (int, error) {
	defer b.q.timeline.Begin(timeline.Transfer, "").End()
	n, err := b.ReadCloser.Read(p)
	if n > 0 || !b.empty {
		b.q.scope.NoteInput()
	}
	return n, err
}

// asInput reports the response of the next handler as an input. A request that may write there waits for leased reads.
func (q *invocation) asInput(next http.Handler) http.Handler {
	if q.rev.outboundTransport == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer q.scope.NoteInput()
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			if err := q.scope.AwaitLeases(r.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// resolver returns the revision's Resolver, or nil. Its queries are outputs, and its answers are inputs. object may be nil.
func (q *invocation) resolver(object *mailbox.Object) tcp.Resolver {
	if q.rev.resolve == nil {
		return nil
	}
	return func(ctx context.Context, recordType, name string) ([]string, error) {
		defer q.scope.NoteInput()
		err := q.scope.AwaitOutput(ctx)
		if err == nil && object != nil {
			err = object.Gate.AwaitOutbound(ctx)
		}
		if err != nil {
			return nil, err
		}
		defer q.timeline.Begin(timeline.Service, "dns").End()
		return q.rev.resolve(ctx, recordType, name)
	}
}
