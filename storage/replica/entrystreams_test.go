package replica

import (
	"bufio"
	"context"
	"io"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// streamCounter receives the streams of a Host. One that carries an entry of the group "photos" makes no further progress.
type streamCounter struct{ open, received atomic.Int64 }

func (s *streamCounter) call(ctx context.Context, _ perigee.NodeID, _ CallKind, _ string, body io.Reader) ([]byte, error) {
	s.open.Add(1)
	defer s.open.Add(-1)

	for in := bufio.NewReader(body); ; s.received.Add(1) {
		e, err := readEnvelope(in)
		switch {
		case err == io.EOF:
			return nil, nil
		case err != nil:
			return nil, err
		case e.name == "photos":
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
}

func TestStalledGroupDelaysNoOtherAndIdleStreamsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var streams streamCounter
		h, err := Open(Config{Dir: t.TempDir(), Self: "a", Call: streams.call})
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		p := h.peer("b")

		chunk := make([]byte, 1<<20)
		for range 2 * maxQueuedBytes / len(chunk) {
			p.send(envelope{kind: kindRaft, name: "photos", payload: chunk, bulk: true})
			synctest.Wait()
		}
		if queued := p.entries.queuedBytes.Load(); queued < maxQueuedBytes || queued > maxQueuedBytes+2<<20 {
			t.Errorf("%d bytes are queued, want about %d", queued, maxQueuedBytes)
		}

		const groups = maxEntryStreams + 50
		for range 2 {
			for i := range groups {
				p.send(envelope{kind: kindRaft, name: strconv.Itoa(i), payload: []byte("put"), bulk: true})
			}
			synctest.Wait()
			if received, open := streams.received.Swap(0), streams.open.Load(); received != groups || open != maxEntryStreams+1 {
				t.Errorf("%d of %d entries arrived, on %d streams", received, groups, open)
			}

			time.Sleep(3 * streamCheckInterval)
			if open := streams.open.Load(); open != 1 {
				t.Errorf("%d streams are open after a pause, want only the stalled one", open)
			}
		}

		h.Close()
		if outboxes, queued := len(p.entries.byGroup), p.entries.queuedBytes.Load(); outboxes != 0 || queued != 0 {
			t.Errorf("%d outboxes and %d bytes are left", outboxes, queued)
		}
	})
}
