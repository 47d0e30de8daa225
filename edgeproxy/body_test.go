package edgeproxy

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

func bodyOf(src io.Reader) *replayableBody {
	return newReplayableBody(&http.Request{Body: io.NopCloser(src)}, &stallGuard{}, -1)
}

func TestBodyCanBeReplayedAfterPartialRead(t *testing.T) {
	text := strings.Repeat("0123456789", 4000) // 40 KB
	b := bodyOf(iotest.OneByteReader(strings.NewReader(text)))
	equal(t, "before", b.state(), bodyUnread)
	first := b.newReader(nil)
	if _, err := io.CopyN(io.Discard, first, 15_000); err != nil {
		t.Fatal(err)
	}
	equal(t, "in the middle", b.state(), bodyBuffered)
	first.Close()
	if _, err := first.Read(make([]byte, 1)); err == nil {
		t.Error("a closed view can be read")
	}
	for range 2 { // first partly buffered, then fully buffered
		v := b.newReader(nil)
		got, err := io.ReadAll(v)
		if err != nil || string(got) != text {
			t.Fatalf("got %d bytes, %v", len(got), err)
		}
		v.Close()
	}
	equal(t, "at the end", b.state(), bodyBuffered)
	equal(t, "read to the end", b.atEOF(), true)
}

func TestLargeBodyIsNotBufferedForReplay(t *testing.T) {
	b := bodyOf(bytes.NewReader(make([]byte, maxReplayBufferBytes+1)))
	v := b.newReader(nil)
	n, err := io.Copy(io.Discard, v)
	if n != maxReplayBufferBytes+1 || err != nil {
		t.Fatalf("read %d, %v", n, err)
	}
	equal(t, "state", b.state(), bodyTooLargeToReplay)
	if _, err := io.ReadAll(b.newReader(nil)); !errors.Is(err, errBodyNotReplayable) {
		t.Errorf("a second view: %v", err)
	}
	if b.replayBuffer != nil {
		t.Error("memory is held for a body that can't be sent again")
	}
}

func TestRequestBodyStaysReadableAfterItsCopyForRetriesIsFreed(t *testing.T) {
	b := bodyOf(strings.NewReader("hello"))
	v := b.newReader(nil)
	_, _ = io.CopyN(io.Discard, v, 2)
	b.stopBuffering()
	rest, err := io.ReadAll(v)
	if string(rest) != "llo" || err != nil || b.replayBuffer != nil {
		t.Errorf("got %q, %v, kept %q", rest, err, b.replayBuffer)
	}
}

// readCounter counts the calls of Read that have begun.
type readCounter struct {
	io.Reader
	calls atomic.Int32
}

func (r *readCounter) Read(p []byte) (int, error) {
	r.calls.Add(1)
	return r.Reader.Read(p)
}

// An interactive client sends more only after a reply, so the read of a refused attempt is still pending during the next one.
func TestPendingReadOfRefusedAttemptNeitherBlocksNorLosesData(t *testing.T) {
	src, client := io.Pipe()
	defer client.Close()
	counted := &readCounter{Reader: src}
	b := bodyOf(counted)
	refused := b.newReader(nil)
	go func() { _, _ = io.Copy(io.Discard, refused) }()
	_, _ = io.WriteString(client, "one")
	poll.Until(t, "the next read is pending", func() bool { return counted.calls.Load() == 2 })
	refused.Close()

	next, first := b.newReader(nil), make([]byte, 3)
	var replayed atomic.Bool
	go func() {
		_, _ = io.ReadFull(next, first)
		replayed.Store(true)
	}()
	poll.Until(t, "the first message is replayed", replayed.Load)
	equal(t, "first message", string(first), "one")

	b.stopBuffering() // the reply
	_, _ = io.WriteString(client, "two")
	client.Close()
	if rest, err := io.ReadAll(next); string(rest) != "two" || err != nil {
		t.Errorf("second message: %q, %v", rest, err)
	}
}

func TestBodyReportsStallOrTruncationOnEveryLaterRead(t *testing.T) {
	for _, c := range []struct{ src, want error }{
		{os.ErrDeadlineExceeded, errBodyStalled},
		{io.ErrUnexpectedEOF, errBodyTruncated},
	} {
		b := bodyOf(io.MultiReader(strings.NewReader("hel"), iotest.ErrReader(c.src)))
		for range 2 { // the error is sticky
			if got, err := io.ReadAll(b.newReader(nil)); !errors.Is(err, c.want) || string(got) != "hel" {
				t.Errorf("%v: got %q, %v", c.src, got, err)
			}
		}
		equal(t, "state", b.state(), bodyFailed)
	}
}

// A read of the previous attempt is still in progress when the next attempt begins. Its bytes must not be lost.
func TestRetryGetsRequestBodyBytesThatPreviousAttemptWasStillReading(t *testing.T) {
	pr, pw := io.Pipe()
	b := bodyOf(pr)
	old := b.newReader(nil)
	reading, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		close(reading)
		_, _ = io.ReadFull(old, make([]byte, 3))
	}()
	<-reading
	poll.Until(t, "the old view reads", func() bool {
		if b.mu.TryLock() {
			b.mu.Unlock()
			return false
		}
		return true
	})
	equal(t, "not at the end while reading", b.atEOF(), false)
	old.Close()
	fresh := b.newReader(nil)
	go func() {
		_, _ = pw.Write([]byte("abc"))
		_, _ = pw.Write([]byte("def"))
		pw.Close()
	}()
	got, err := io.ReadAll(fresh)
	if string(got) != "abcdef" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	<-done
}

func TestNilBodyBehavesAsEmpty(t *testing.T) {
	var b *replayableBody
	equal(t, "state", b.state(), bodyUnread)
	equal(t, "at the end", b.atEOF(), true)
	equal(t, "view", b.newReader(nil) == http.NoBody, true)
	b.stopBuffering()
	if b.err() != nil {
		t.Error(b.err())
	}
}

func TestBodyTrailerDropsForbiddenHeaders(t *testing.T) {
	trailer := http.Header{"X-Sum": nil, "Perigee-Region": nil, "Authorization": nil}
	src := &trailing{r: strings.NewReader("x"), h: trailer}
	r := &http.Request{Body: io.NopCloser(src), Trailer: trailer}
	b := newReplayableBody(r, &stallGuard{}, -1)
	if len(trailer) != 1 {
		t.Errorf("announced: %v", trailer)
	}
	if _, err := io.ReadAll(b.newReader(nil)); err != nil {
		t.Fatal(err)
	}
	if len(trailer) != 1 || trailer.Get("X-Sum") != "1" {
		t.Errorf("at the end: %v", trailer)
	}
}

// The reader of a refused attempt may reach EOF while the next attempt lists the trailers.
func TestBodyFillsOnlyTrailersOfAttemptThatReachesEOF(t *testing.T) {
	in := &http.Request{Trailer: http.Header{"X-Sum": nil}}
	in.Body = io.NopCloser(&trailing{r: strings.NewReader("x"), h: in.Trailer})
	v := &requestState{body: newReplayableBody(in, &stallGuard{}, -1)}
	refused, next := in.WithContext(t.Context()), in.WithContext(t.Context())
	v.setAttemptBody(refused)
	v.setAttemptBody(next)
	for _, r := range []*http.Request{refused, next} {
		if len(r.Trailer) != 1 || r.Trailer.Get("X-Sum") != "" {
			t.Errorf("before the body: %v", r.Trailer)
		}
		if _, err := io.ReadAll(r.Body); err != nil {
			t.Fatal(err)
		}
		if len(r.Trailer) != 1 || r.Trailer.Get("X-Sum") != "1" {
			t.Errorf("after the body: %v", r.Trailer)
		}
	}
}

// trailing sets trailers at the end of the body, as net/http does, whether or not they are allowed.
type trailing struct {
	r io.Reader
	h http.Header
}

func (s *trailing) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err == io.EOF {
		s.h.Set("X-Sum", "1")
		s.h.Set("Perigee-Region", "forged")
		s.h.Set("X-Forwarded-For", "forged")
	}
	return n, err
}
