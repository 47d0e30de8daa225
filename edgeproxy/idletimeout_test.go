package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestIdleTimeoutIsExtendedByActivity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		s, cancel := withIdleTimeout(t.Context(), time.Second, 2*time.Second)
		defer cancel()
		time.Sleep(900 * time.Millisecond)
		for range 10 {
			s.markActive()
			time.Sleep(1900 * time.Millisecond)
		}
		if end, ok := s.Deadline(); !ok || time.Until(end) != 100*time.Millisecond || s.Err() != nil {
			t.Errorf("it ends in %v, %v", time.Until(end), s.Err())
		}
		<-s.Done()
		equal(t, "lasted", time.Since(began), 20*time.Second)
		if cause := context.Cause(s); !errors.Is(cause, context.DeadlineExceeded) {
			t.Errorf("cause %v", cause)
		}
		s, cancel = withIdleTimeout(t.Context(), time.Second, 2*time.Second)
		defer cancel()
		began = time.Now()
		<-s.Done()
		equal(t, "nothing ever came", time.Since(began), time.Second)
	})
}

// An upload or a response may take longer than limits.timeout while data flows. An idle guest is still stopped.
func TestFunctionTimeoutDoesNotEndTransferWhileDataFlows(t *testing.T) {
	t.Parallel() // the test mostly waits
	const limit, lasts = longestPause, longestPause + 200*time.Millisecond
	trickle := func(w io.Writer) (n int) {
		for began := time.Now(); time.Since(began) < lasts; time.Sleep(10 * time.Millisecond) {
			if _, err := w.Write([]byte("x")); err != nil {
				break
			}
			n++
		}
		return n
	}
	for _, how := range []way{here, quicHop} {
		t.Run(string(how), func(t *testing.T) {
			t.Parallel()
			ca, w := newCA(t), newWorld(entryID)
			if how != here {
				w = newWorld(entryID+":absent", workerID)
			}
			w.change(func(m *perigee.Manifest) { m.Limits.Timeout = perigee.Duration(limit) })
			local := newLocal(nil)
			local.handler = func(ctx context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
				if r.URL.Path == "/hangs" {
					<-ctx.Done()
					return Result{}, context.Cause(ctx)
				}
				got, err := io.Copy(io.Discard, r.Body)
				if err != nil {
					return Result{}, err
				}
				fmt.Fprintf(w, "%d ", got)
				trickle(w)
				_, err = io.WriteString(w, " end")
				return Result{}, err
			}
			p, _ := servingIn(t, w, ca, how, local)
			c := client(t, p, ca, true)
			pr, pw := io.Pipe()
			sent := make(chan int, 1)
			go func() {
				sent <- trickle(pw)
				pw.Close()
			}()
			r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
			resp, body := do(t, c, r)
			var got int
			if _, err := fmt.Sscan(body, &got); err != nil || resp.StatusCode != 200 || got != <-sent || body[len(body)-4:] != " end" {
				t.Errorf("%s %q, %v", resp.Status, body, err)
			}
			r, _ = http.NewRequest("GET", "https://"+testHost+"/hangs", nil)
			if resp, body := do(t, c, r); resp.StatusCode != 504 {
				t.Errorf("a guest that does nothing: %s %q", resp.Status, body)
			}
		})
	}
}

// The client pauses in the middle of the body for longer than limits.timeout.
func TestPausedUploadReturns408(t *testing.T) {
	t.Parallel() // the test mostly waits
	for _, how := range []way{here, quicHop} {
		t.Run(string(how), func(t *testing.T) {
			t.Parallel()
			ca, w := newCA(t), newWorld(entryID)
			if how != here {
				w = newWorld(entryID+":absent", workerID)
			}
			w.change(func(m *perigee.Manifest) { m.Limits.Timeout = perigee.Duration(time.Second) })
			local := newLocal(nil)
			local.handler = func(ctx context.Context, _ http.ResponseWriter, r *http.Request) (Result, error) {
				read := make(chan error, 1)
				go func() {
					_, err := io.Copy(io.Discard, r.Body)
					read <- err
				}()
				select {
				case err := <-read:
					return Result{}, err
				case <-ctx.Done():
					return Result{}, &GuestError{Kind: FaultDeadline}
				}
			}
			p, _ := servingIn(t, w, ca, how, local)
			pr, pw := io.Pipe()
			defer pw.Close()
			go func() { _, _ = io.WriteString(pw, "half") }()
			r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
			if resp, body := do(t, client(t, p, ca, true), r); resp.StatusCode != http.StatusRequestTimeout {
				t.Errorf("%s %q, want 408", resp.Status, body)
			}
		})
	}
}
