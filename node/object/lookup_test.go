package object

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

const oceanDelay = 140 * time.Millisecond

var twoContinents = []perigee.NodeID{"fra-1", "fra-2", "fra-3", "syd-1", "syd-2", "syd-3"}

func withOcean(w *world) {
	w.Delay = func(from, to perigee.NodeID) time.Duration {
		if from[:3] != to[:3] {
			return oceanDelay
		}
		return time.Millisecond
	}
}

func (w *world) createCells(anchors ...perigee.NodeID) {
	for _, id := range anchors {
		_, err := w.node(id).cfg.Groups.Cells().EnsureCell(w.t.Context(), "chat", id, objectid.Anywhere)
		w.check(err)
	}
}

// expect makes a call that should run on a node with a prefix, and returns its simulated duration.
func (w *world) expect(from perigee.NodeID, stub mailbox.Stub, word, prefix string) time.Duration {
	w.t.Helper()
	began := time.Now()
	c := w.await(w.send(from, 0, stub, word))
	if c.err != nil || !strings.HasPrefix(string(c.node), prefix) {
		w.t.Errorf("the call from %s to %q ran on %q (%v), want %s", from, stub.Name, c.node, c.err, prefix)
	}
	return time.Since(began)
}

func (w *world) expectFailure(from perigee.NodeID, stub mailbox.Stub, want string) {
	w.t.Helper()
	if c := w.await(w.send(from, 0, stub, "")); !strings.Contains(fmt.Sprint(c.err), want) {
		w.t.Errorf("the call from %s to %q got %v, want %q", from, stub.Name, c.err, want)
	}
}

func (w *world) uniqueRoom(from perigee.NodeID) mailbox.Stub {
	id, err := w.node(from).For(&w.manifest).LocalizeID(w.requestAt(from), "Room", objectid.New("Room", objectid.Anywhere).String())
	w.check(err)
	return mailbox.Stub{Class: "Room", ID: id}
}

func TestNewObjectStartsNearItsCallerOrItsHint(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		w.createCells(twoContinents[3:]...)
		local, hinted := room("local", objectid.Anywhere), room("hinted", objectid.Anywhere)
		if took := w.expect("syd-1", local, "a", "syd"); took > 3*oceanDelay {
			w.t.Errorf("a new name took %v, which is more than one round trip to its directory", took)
		}
		w.expect("fra-2", local, "b", "syd")
		hinted.Hint, local.Hint = "oc", "weur"
		w.expect("fra-1", hinted, "c", "syd")
		w.expect("fra-3", local, "d", "syd")

		cells := map[uint16]bool{}
		for range 100 {
			cells[objectid.ID(refOf(w.uniqueRoom("syd-1")).ID).Cell()] = true
		}
		if len(cells) != 3 || cells[0] {
			w.t.Errorf("unique IDs have the cells %v, want the three in Sydney", cells)
		}
		if took := w.expect("syd-1", w.uniqueRoom("syd-1"), "e", "syd"); took > oceanDelay {
			w.t.Errorf("a unique ID took %v", took)
		}
	})
}

func TestEmptyObjectStartsAtItsHintOnceThatRegionHasLoadedTheFunction(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		load := func(ids ...perigee.NodeID) {
			live := w.View().Desired.Functions["chat"].Live.ID
			for _, id := range ids {
				w.ChangePeer(id, func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{live: perigee.Warm} })
			}
		}
		load(twoContinents[:3]...)
		hinted := room("hinted", objectid.Anywhere)
		hinted.Hint = "oc"
		w.expect("fra-2", hinted, "", "fra")

		load(twoContinents[3:]...)
		time.Sleep(10 * time.Second) // it goes to sleep
		w.expect("fra-2", hinted, "a", "syd")
	})
}

func TestOnlyNewObjectsWaitForANewCell(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		old := room("old", objectid.Anywhere)
		w.expect("fra-1", old, "a", "fra")
		if took := w.expect("syd-1", old, "b", "fra"); took > 10*oceanDelay {
			w.t.Errorf("a stored object took %v", took)
		}
		w.expect("syd-1", room("new", objectid.Anywhere), "c", "syd")
	})
}

func TestEmptyObjectIsPlacedAgainAfterItWasForgotten(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		stub := room("limiter", objectid.Anywhere)
		w.expect("syd-1", stub, "", "syd")
		w.expect("fra-1", stub, "", "syd")
		time.Sleep(11 * time.Minute)
		w.expect("fra-1", stub, "a", "fra")
		w.expect("syd-1", stub, "b", "fra")
	})
}

func TestUniqueIDFromAnotherEnvironmentGetsItsCell(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents[:3], withOcean, func(w *world) {
		bornIn := func(cell uint16, j objectid.Jurisdiction) mailbox.Stub {
			return mailbox.Stub{Class: "Room", ID: objectid.New("Room", j).InCell("Room", cell).String()}
		}
		w.expect("fra-2", bornIn(7, objectid.Anywhere), "a", "fra")
		w.expectFailure("fra-2", bornIn(7, objectid.EU), "outside its jurisdiction")
		w.expectFailure("fra-2", bornIn(999, objectid.Anywhere), "chat@999")
		w.expectFailure("fra-2", bornIn(65535, objectid.Anywhere), "unavailable")
		if len(w.node("fra-2").Failures()) == 0 {
			w.t.Error("the status does not explain the failed calls")
		}
	})
}

func TestObjectsWorkWhileTheirDirectoryIsDown(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		w.createCells(twoContinents[3:]...)
		var rooms []mailbox.Stub
		for _, anchor := range twoContinents[3:] {
			stub := room(string(anchor), objectid.Anywhere)
			w.expect("syd-1", stub, stub.Name, "syd")
			w.check(w.move(stub, "fra-1"))
			w.expect("syd-2", stub, "", "fra-1")
			w.check(w.move(stub, "syd-1"))
			rooms = append(rooms, stub)
		}
		for _, id := range twoContinents[:3] {
			w.Stop(id)
		}
		time.Sleep(time.Second)
		for _, stub := range rooms {
			w.expect("syd-2", stub, "", "syd-1") // has cached a cell that is down
			w.expect("syd-3", stub, "", "syd-1") // has cached nothing
		}
		w.expect("syd-3", w.uniqueRoom("syd-3"), "unique", "syd")
		w.expectFailure("syd-3", room("new", objectid.Anywhere), "its directory chat is unreachable")
		for _, id := range twoContinents[:3] {
			w.start(id)
		}
		time.Sleep(10 * time.Second)
		w.expect("syd-3", room("new", objectid.Anywhere), "new", "syd")
	})
}

func TestCallCannotOvertakeARedirectedOne(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents[:4], withOcean, func(w *world) {
		stub := room("restless", objectid.Anywhere)
		w.expect("fra-1", stub, "a", "fra")
		w.check(w.move(stub, "fra-1"))
		w.expect("syd-1", stub, "", "fra-1")
		w.check(w.move(stub, "fra-2"))

		// The object returns after its cached cell has redirected the first call, and before the second call arrives there.
		first := w.send("syd-1", 0, stub, "first")
		time.Sleep(oceanDelay + 10*time.Millisecond)
		second := w.send("syd-1", 0, stub, "second")
		w.check(w.move(stub, "fra-1"))
		if w.await(first).err != nil || !slices.Contains(w.await(second).journal, "first") {
			w.t.Errorf("the second call saw %v (%v, %v)", second.journal, first.err, second.err)
		}
	})
}

// tappedBody passes the data of a request to a function.
type tappedBody struct {
	io.ReadCloser
	see func([]byte)
}

func (b tappedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.see(p[:n])
	return n, err
}

func TestNoRequestTakesAnObjectOutOfItsJurisdiction(t *testing.T) {
	t.Parallel()
	patient := room("a patient", objectid.EU)
	patient.Hint = "oc"
	id := refOf(patient).ID
	tap := func(w *world) {
		see := func(data []byte) {
			if bytes.Contains(data, []byte(patient.Name)) || bytes.Contains(data, []byte(patient.ID)) || bytes.Contains(data, id[:]) {
				w.t.Errorf("Sydney received %q", data)
			}
		}
		w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if r.URL.Host == "syd" && r.Body != nil {
				see([]byte(r.URL.String()))
				r.Body = tappedBody{r.Body, see}
			}
			return next.RoundTrip(r)
		}
	}
	inWorld(t, []perigee.NodeID{"syd", "fra-1", "fra-2", "fra-3"}, tap, func(w *world) {
		w.expect("syd", patient, "a", "fra")
		for _, anchor := range w.ids[1:] {
			w.check(w.move(patient, anchor))
			w.expect("fra-1", patient, "", string(anchor))
			w.expect("syd", patient, "", string(anchor))
		}
		w.Stop("fra-3") // the callers search during the failover
		time.Sleep(100 * time.Millisecond)
		w.expect("fra-1", patient, "b", "fra")
		w.expectFailure("syd", room("agency", objectid.FedRAMP), "needs a running node in the regions fedramp")
	})
}

func TestLocationCacheKeepsOnlyRecentObjects(t *testing.T) {
	var c locationCache
	busy, idle := objectKey{namespace: "busy"}, objectKey{namespace: "idle"}
	c.put(busy, 1)
	c.put(idle, 2)
	for i := range 3 * locationsPerGeneration {
		c.put(objectKey{namespace: fmt.Sprint(i)}, 3)
		if cell, _ := c.get(busy); cell != 1 {
			t.Fatalf("a busy object was dropped after %d others", i)
		}
	}
	if _, kept := c.get(idle); kept || len(c.recent)+len(c.older) > 2*locationsPerGeneration {
		t.Errorf("the cache has %d and %d entries", len(c.recent), len(c.older))
	}
}

func TestCallCountsAsARoundTripToTheCellThatAnswers(t *testing.T) {
	inWorld(t, twoContinents, withOcean, func(w *world) {
		w.createCells("syd-1")
		near, far := room("near", objectid.Anywhere), room("far", objectid.Anywhere)
		w.expect("fra-1", near, "a", "fra")
		w.check(w.move(near, "syd-1"))
		w.expect("fra-1", far, "b", "fra")
		w.check(w.move(far, "syd-1"))
		w.check(w.move(far, "fra-1"))
		trace := roundtrip.NewTrace(nil)
		for _, stub := range []mailbox.Stub{far, near, far} {
			open, err := w.node("syd-2").For(&w.manifest).Find(roundtrip.With(w.requestAt("syd-2"), trace), stub)
			w.check(err)
			c := &testCall{done: make(chan struct{})}
			open(mailbox.Frame{Kind: mailbox.FrameCall, Text: true}, "", c)
			w.check(w.await(c).err)
		}
		if steps, _ := trace.Finish(); !maps.Equal(steps, map[string]int{"objects:primary": 2, "objects:syd": 1}) {
			w.t.Error(steps)
		}
	})
}
