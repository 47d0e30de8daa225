package wasihttp

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestNonBlockingReadsReturnABodyThatHasArrived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := strings.Repeat("x", 20_000)
		g := newTaskGuest(t, strings.NewReader(body), nil)
		stream := g.addResource(g.newClientReader())

		for got := 0; got < len(body); {
			b, err := g.readFromStream(stream, maxChunkBytes, false)
			if len(b) == 0 {
				t.Fatalf("empty read after %d bytes: %v", got, err)
			}
			got += len(b)
		}
	})
}

func TestNonBlockingReadsOfALateBodyWaitAtMostOnce(t *testing.T) {
	for _, tt := range []struct {
		length int64
		polls  bool
		want   time.Duration
	}{{1, false, maxReadGrace}, {1, true, 0}, {-1, false, 0}} {
		synctest.Test(t, func(t *testing.T) {
			body, client := io.Pipe()
			defer client.Close()
			g := newTaskGuest(t, body, nil)
			g.Request.ContentLength = tt.length
			reader := g.newClientReader()
			if tt.polls {
				g.subscribeToStream(reader)
			}

			stream, start := g.addResource(reader), time.Now()
			for range 3 {
				if b, err := g.readFromStream(stream, 1, false); len(b) > 0 || err != nil {
					t.Fatalf("read %q, %v", b, err)
				}
			}
			if waited := time.Since(start); waited != tt.want {
				t.Errorf("%+v: waited for %v", tt, waited)
			}
		})
	}
}
