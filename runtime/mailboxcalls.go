package runtime

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// residentExport is the function of an http-wasm guest that takes events from the mailbox until it is told to stop. The
// guest makes its host calls through a WASI descriptor (wasip1.System.SetCalls), and polls mailboxFD for events.
const (
	residentExport = "perigee_resident"
	mailboxFD      = 0xfffd
)

// resumeExport, which is optional, continues a startup that waits for the network.
const resumeExport = "perigee_resume"

// finishExport, which is optional, lets a stopping server finish the work that its requests have left running.
const finishExport = "perigee_finish"

// openMailbox returns the instance's mailbox, or nil during startup. In an ordinary request, it carries only the events
// of the sockets and channels that the guest opens.
func (q *invocation) openMailbox() *mailbox.Mailbox {
	if q.exchange.Phase == abi.Starting || q.preparingImage {
		return nil
	}
	if q.mailbox == nil {
		sockets := q.requestSockets()
		q.mailbox = mailbox.New(mailbox.Config{
			Budget:    residentBudget{q.runtime, q.rev},
			Outbound:  q.rev.outboundTransport,
			Objects:   q.rev.spec.Objects,
			RequestID: q.exchange.Request.Header.Get(abi.RequestID),
		})
		q.mailbox.Attach(mailbox.Guest{
			Wake:        sockets.Wake(),
			Notify:      sockets.NotifyGuest,
			BeginEvent:  func(string) { q.scope.NoteInput() },
			BeforeWrite: q.beforeWrite,
		})
	}
	return q.mailbox
}

// closeMailbox closes the sockets of an ordinary request.
func (q *invocation) closeMailbox() {
	if q.mailbox != nil && q.resident == nil {
		q.mailbox.Close(context.Canceled)
	}
}

func serveHTTPWasmResident(ctx context.Context, q *invocation) error {
	call := httpwasm.NewCall(q.exchange)
	q.exchange.Phase = abi.Requesting
	q.wasiPreview1.SetCalls(q.newMailboxCalls())
	exports := []string{resumeExport, residentExport}
	if q.resident.key != "" { // not the instance of one WebSocket
		exports = append(exports, finishExport)
	}
	return q.callExports(q.outbound.Context(call.Context(ctx)), exports...)
}

// mailboxCalls carries the host calls of an http-wasm guest as a stream of bytes. A read executes the request that the
// guest has written, unless a part of the previous reply is left.
type mailboxCalls struct {
	session        *hostcall.Session
	request, reply []byte
}

// maxMailboxCall leaves room for one chunk of a body and the response headers.
const maxMailboxCall = 256 << 10

func (q *invocation) newMailboxCalls() *mailboxCalls {
	host := hostcall.Host{Context: context.Background(), Charge: func(int) {}} // The descriptor charges for the bytes.
	ops := mailbox.Ops(func(context.Context) *mailbox.Mailbox { return q.mailbox })
	for name, op := range ops {
		if mailbox.IsOutput(name) {
			ops[name] = func(c *hostcall.Call) (any, error) {
				q.beforeOutput()
				return op(c)
			}
		}
	}
	return &mailboxCalls{session: hostcall.NewSession(host, ops)}
}

func (c *mailboxCalls) Write(p []byte) (int, error) {
	c.reply = nil
	if len(c.request)+len(p) > maxMailboxCall {
		c.request = nil
		return 0, errors.New("the host call is too large")
	}
	c.request = append(c.request, p...)
	return len(p), nil
}

func (c *mailboxCalls) Read(p []byte) (int, error) {
	if len(c.reply) == 0 {
		c.reply, c.request = c.session.Call(c.request), c.request[:0]
	}
	n := copy(p, c.reply)
	if c.reply = c.reply[n:]; len(c.reply) == 0 {
		c.reply = nil
	}
	return n, nil
}
