package runtime

import (
	"context"

	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
)

// sharedProgram is the host state of a program's instance with isolation = "shared". It lasts from the instance's first
// request until the instance is discarded. An instance belongs to one loaded revision, so new secrets, code or outbound
// rules always come with new instances and new connections.
type sharedProgram struct {
	call    *wasihttp.Call
	sockets *tcp.Set
	pool    roundtrip.Pool // attributes the sockets' round trips to the current request
}

// resumeProgram continues with the host state that the instance's previous request left, and returns the context for
// the guest.
func (q *invocation) resumeProgram(ctx context.Context) context.Context {
	config := q.componentConfig()
	config.Temp = q.instance.Keep
	s, _ := q.instance.Attached().(*sharedProgram)
	if s == nil {
		s = &sharedProgram{call: wasihttp.NewCall(q.exchange, config), sockets: tcp.NewSet(q.dial, q.instance.Keep)}
		q.instance.Attach(s)
	}
	s.pool.Serve(ctx)
	s.sockets.BeforeWrite, s.sockets.AfterInput = q.beforeWrite, q.scope.NoteInput
	s.sockets.OnOpen = q.resident.watchHandles("TCP connections", leakedAfter)
	q.shared, q.component = s, s.call
	return s.call.Resume(ctx, q.exchange, config, s.sockets.NextRequest())
}

// suspendProgram ends the request, and decides whether the instance may serve another.
func (q *invocation) suspendProgram() {
	if !q.component.Suspend() || q.instance.NearMemoryLimit() {
		q.instanceReusable = false
	}
}

// Close closes the connections in the background, because each may take a second to send its remaining data.
func (s *sharedProgram) Close() {
	go func() {
		s.call.Close()
		s.sockets.Close()
	}()
}
