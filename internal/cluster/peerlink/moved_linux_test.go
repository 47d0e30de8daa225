package peerlink

import (
	"io"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/handover"
)

// A second link takes over the port while the first still runs a request. That request completes, and a new one goes to
// the second link, whichever connection the peer had.
func TestPortHandoverKeepsInFlightRequests(t *testing.T) {
	m := newMesh(t)
	id, socket := m.identity("b"), listenUDP(t)
	running, release := make(chan struct{}), make(chan struct{})
	old, young := handover.NewConnIDPrefix(), handover.NewConnIDPrefix()
	first, _ := m.node("b", func(c *Config) {
		c.Identity, c.Socket, c.ConnIDPrefix = id, socket, old
		c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.(Responder).Accept(perigee.Load{})
			close(running)
			<-release
			_, _ = io.WriteString(w, "first")
		})
	})
	a, _ := m.node("a", nil)
	got := make(chan string, 1)
	go func() {
		resp, err := a.RoundTripHop("b", request(t, "GET", "http://example.org/", ""))
		if err != nil {
			got <- err.Error()
			return
		}
		got <- readBody(t, resp)
	}()
	<-running
	sibling, err := handover.OpenSharedPort(socket, handover.Steering{Prefix: young})
	if err != nil {
		t.Fatal(err)
	}
	m.node("b", func(c *Config) {
		c.Identity, c.Socket, c.ConnIDPrefix = id, sibling, young
		c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.(Responder).Accept(perigee.Load{})
			_, _ = io.WriteString(w, "second")
		})
		c.Control = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "second") })
	})
	control := func() string {
		resp, err := a.Control("b").RoundTrip(request(t, "GET", "http://b/x", ""))
		if err != nil {
			return err.Error()
		}
		return readBody(t, resp)
	}
	control() // opens a connection to the first link
	if err := handover.Steer(socket, handover.Steering{Prefix: old, MatchingToFirstSocket: true}); err != nil {
		t.Fatal(err)
	}
	first.AnnounceHandover()
	if s := control(); s == "second" {
		t.Error("a request reached the second link on a connection of the first")
	}
	if s := control(); s != "second" {
		t.Errorf("control afterwards: %s", s)
	}
	r := request(t, "POST", "http://example.org/", "hello") // not idempotent
	resp, err := a.RoundTripHop("b", r)
	if err != nil {
		t.Fatal(err)
	}
	if s := readBody(t, resp); s != "second" {
		t.Errorf("after the move: %s", s)
	}
	close(release)
	if s := <-got; s != "first" {
		t.Errorf("what was under way: %s", s)
	}
}

// The handover happens after a request has arrived, but before it is accepted. The sender must retry with the new
// process instead of getting a "draining" refusal.
func TestRequestDuringHandoverIsResentToNewProcess(t *testing.T) {
	m := newMesh(t)
	var b *Link
	asked := 0
	b, _ = m.node("b", func(c *Config) {
		c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if asked++; asked == 1 {
				b.processHandedOver.Store(true)
				w.(Responder).Refuse(perigee.RefusedDraining, perigee.Load{}, "")
				b.processHandedOver.Store(false) // from now on, this link plays the new process
				return
			}
			w.(Responder).Accept(perigee.Load{})
			_, _ = io.WriteString(w, "second")
		})
	})
	a, _ := m.node("a", nil)
	resp, err := a.RoundTripHop("b", request(t, "POST", "http://example.org/", "hello"))
	if err != nil {
		t.Fatal(err)
	}
	if s := readBody(t, resp); s != "second" {
		t.Errorf("got %q", s)
	}
}
