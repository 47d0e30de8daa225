package wasihttp

import (
	"context"
	"slices"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
)

// A resident instance gets one request with the method OPTIONS and no client, which mailbox.resident tells from a real
// one. The program does not return from it, but takes events from its mailbox (runtime/host/mailbox).

// declareResident implements start.resident(), with which a program says that it can do so.
func declareResident(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.TakesEvents = true
	return nil, nil
}

// mailboxOps returns the operations of the mailbox. They are input and output like any other for the guest's database files.
func mailboxOps() hostcall.Ops {
	ops := mailbox.Ops(mailboxOf)
	for name, prepare := range map[string]func(*sqlfile.FS){
		"mailbox.next":    (*sqlfile.FS).AfterInput,
		"request.respond": (*sqlfile.FS).BeforeOutput,
		"stream.write":    (*sqlfile.FS).BeforeOutput,
		"stream.close":    (*sqlfile.FS).BeforeOutput,
		"websocket.send":  (*sqlfile.FS).BeforeOutput,
	} {
		op := ops[name]
		ops[name] = func(call *hostcall.Call) (any, error) {
			prepare(call.Context().Value(callContextKey{}).(*Call).databaseFiles)
			return op(call)
		}
	}
	for name, op := range ops {
		if mailbox.IsOutput(name) {
			ops[name] = asOutput(op)
		}
	}
	return ops
}

// asOutput returns an operation that first calls Exchange.BeforeOutput.
func asOutput(op func(*hostcall.Call) (any, error)) func(*hostcall.Call) (any, error) {
	return func(call *hostcall.Call) (any, error) {
		if c, ok := call.Context().Value(callContextKey{}).(*Call); ok && c.BeforeOutput != nil {
			c.BeforeOutput()
		}
		return op(call)
	}
}

// mailboxOf returns the mailbox of the request that a host call belongs to, or nil.
func mailboxOf(ctx context.Context) *mailbox.Mailbox {
	if open := ctx.Value(callContextKey{}).(*Call).config.Mailbox; open != nil {
		return open()
	}
	return nil
}

// Renew resets the limits that apply per request, and forgets the bodies that are not being read.
func (c *Call) Renew() {
	c.bodyReaders = slices.DeleteFunc(c.bodyReaders, func(s *asyncBodyReader) bool { return !s.readInProgress() })
	if c.hostCalls != nil {
		c.hostCalls.session.Renew()
	}
}
