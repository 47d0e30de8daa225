package edgeproxy

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

type acceptCallbackKey struct{}

func withAcceptCallback(c *Config) {
	c.WithAccepted = func(ctx context.Context, f func(perigee.Load)) context.Context {
		return context.WithValue(ctx, acceptCallbackKey{}, f)
	}
}

func acceptHop(r *http.Request) {
	r.Context().Value(acceptCallbackKey{}).(func(perigee.Load))(perigee.Load{})
}

// readEarly reads up to n bytes as the mesh does before a peer accepts, and returns them and the copy of the body.
func readEarly(r *http.Request, n int64) ([]byte, io.ReadCloser) {
	body, _ := r.GetBody()
	start, _ := io.ReadAll(io.LimitReader(body, min(n, r.Body.(*attemptBodyReader).RepeatableBytes())))
	return start, body
}

func TestUploadThatWasSentEarlySurvivesRefusalButNeverRunsTwice(t *testing.T) {
	t.Parallel()
	upload := make([]byte, maxEarlyUploadBytes)
	_, _ = rand.Read(upload)
	for _, length := range []int64{maxEarlyUploadBytes, -1} {
		for code, status := range map[perigee.RefuseCode]int{perigee.RefusedOverloaded: 200, perigee.RefusedSilent: 502} {
			hops := newHops().on("lhr-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
				start, body := readEarly(r, 700_000)
				equal(t, "bytes sent early", len(start), 700_000)
				body.Close()
				return refuses("lhr-1", code)(r)
			}).on("fra-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
				start, body := readEarly(r, 100_000)
				acceptHop(r)
				r.Body = body
				return answers(string(start))(r)
			})
			p := newProxy(t, near(), "wdc-1", failing(errors.New("never here")), hops, withAcceptCallback)
			r := request("POST", "/", bytes.NewReader(upload))
			r.ContentLength = length
			rec, _ := send(p, r)
			if rec.Code != status || (status == 200 && !bytes.Equal(rec.Body.Bytes(), upload)) {
				t.Errorf("length %d, %s: got %d with %d bytes", length, code, rec.Code, rec.Body.Len())
			}
			equal(t, "memory afterwards", p.replayBufferMemory.Used(), 0)
		}
	}
}

func TestEarlyUploadsBorrowMemoryOnlyUntilAcceptance(t *testing.T) {
	t.Parallel()
	const size = 500_000
	var p *Proxy
	var early, usedAfterAcceptance int64
	p = newProxy(t, near(), "wdc-1", failing(errors.New("never here")), newHops().on("lhr-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
		start, body := readEarly(r, size-1) // the client is slow to send the last byte
		acceptHop(r)
		early, usedAfterAcceptance, r.Body = int64(len(start)), p.replayBufferMemory.Used(), body
		return answers(string(start))(r)
	}), withAcceptCallback)
	upload := func() {
		rec, _ := send(p, request("POST", "/", strings.NewReader(strings.Repeat("x", size))))
		equal(t, "bytes received", rec.Body.Len(), size)
	}
	upload()
	equal(t, "bytes sent early", early, size-1)
	equal(t, "memory after the acceptance", usedAfterAcceptance, 0)
	p.replayBufferMemory.Open().Take(earlyUploadBudget - size + 1)
	upload()
	equal(t, "bytes that may be sent early when the budget is used up", early, maxReplayBufferBytes)
}
