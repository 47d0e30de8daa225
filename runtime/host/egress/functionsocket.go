package egress

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
)

// openFunctionSocket is callFunction for a WebSocket handshake. As with an http.Transport, the body of a 101 response is the
// connection, which outlasts the request's context.
func (t *Transport) openFunctionSocket(name string, r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	detach := context.AfterFunc(r.Context(), cancel)
	caller, callee := net.Pipe()
	resp, err := callInProcess(r.WithContext(ctx), func(w http.ResponseWriter, r *http.Request) error {
		h := &hijackableWriter{inProcessWriter: w.(*inProcessWriter), caller: caller, callee: callee}
		defer h.closeConn()
		return t.runFunction(name, h, r)
	})
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols {
		detach()
		resp.Body = functionSocket{resp.Body, caller}
	}
	return resp, err
}

// hijackableWriter gives the gateway a connection, and turns what it writes there into the response of the call.
type hijackableWriter struct {
	*inProcessWriter
	caller, callee net.Conn
	relayed        chan struct{} // closed when relay has returned; nil before Hijack
}

// Hijack implements http.Hijacker.
func (w *hijackableWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.relayed = make(chan struct{})
	go w.relay()
	return w.callee, bufio.NewReadWriter(bufio.NewReader(w.callee), bufio.NewWriter(w.callee)), nil
}

// relay also buffers one write, without which two sides that write at the same time would wait for each other.
func (w *hijackableWriter) relay() {
	defer close(w.relayed)
	defer w.caller.Close()
	in := bufio.NewReader(w.caller)
	resp, err := http.ReadResponse(in, w.request)
	if err != nil {
		w.once.Do(func() { w.responseCh <- nil })
		return
	}
	w.once.Do(func() { w.responseCh <- resp })
	_, err = io.Copy(w.pipe, in)
	w.pipe.CloseWithError(err)
}

func (w *hijackableWriter) closeConn() {
	w.callee.Close()
	if w.relayed != nil {
		<-w.relayed
	}
}

// functionSocket is the caller's end of the connection.
type functionSocket struct {
	io.ReadCloser
	conn net.Conn
}

// Write implements io.Writer.
func (s functionSocket) Write(p []byte) (int, error) { return s.conn.Write(p) }

// Close cancels the call.
func (s functionSocket) Close() error {
	s.conn.Close()
	return s.ReadCloser.Close()
}
