package group

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// remoteCaller is a node without a replica. Its calls go to ams-1, and must not apply twice.
type remoteCaller struct {
	*Service
	t    *testing.T
	view atomic.Pointer[perigee.View]
}

func newRemoteCaller(t *testing.T, state perigee.NodeState, link roundTripFunc) *remoteCaller {
	c := &remoteCaller{t: t}
	c.observe("ams-1", state)
	c.Service = New(Config{
		Self:    claims("fra-1"),
		View:    c.view.Load,
		Control: func(perigee.NodeID) http.RoundTripper { return link },
	})
	t.Cleanup(c.Close)
	return c
}

// observe sets the primary, and the state of ams-1.
func (c *remoteCaller) observe(primary perigee.NodeID, state perigee.NodeState) {
	v := viewWithPrimary(&perigee.Primary{Node: primary, Number: claimNumber(nil, newGroupID(1), 2)})()
	v.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"ams-1": {NodeClaims: claims("ams-1"), State: state}}
	c.view.Store(v)
}

func (c *remoteCaller) call() (io.ReadCloser, error) {
	r, _ := http.NewRequestWithContext(c.t.Context(), http.MethodPost, "http://target/", strings.NewReader("data"))
	return SuccessfulBody(c.Route(&Call{Kind: &Kind{PeerPath: "/test"}, Function: function, Request: r, RepeatIfRefused: true, EndsAtFailover: true}))
}

func TestCallOutlastsShortOutageOfItsOnlyPrimaryAndRunsOnce(t *testing.T) {
	for _, dialFails := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			back, runs := time.Now().Add(6*time.Second), 0
			c := newRemoteCaller(t, perigee.NodeSuspect, func(r *http.Request) (*http.Response, error) {
				if dialFails && time.Now().Before(back) {
					return nil, errors.New("the dial failed")
				}
				_, _ = io.Copy(io.Discard, r.Body)
				runs++
				backoff.Sleep(r.Context(), time.Until(back))
				return Respond(r, http.StatusOK, http.Header{}, nil), nil
			})
			if _, err := c.call(); err != nil || runs != 1 {
				t.Errorf("dialFails=%v: %d runs, %v", dialFails, runs, err)
			}
		})
	}
}

func TestUnsentCallToNodeThatIsGoneFailsQuicklyAndDefinitely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := newRemoteCaller(t, perigee.NodeDead, func(*http.Request) (*http.Response, error) { return nil, errors.New("the dial failed") })
		if _, err := c.call(); err == nil || strings.Contains(err.Error(), "may or may not") || time.Since(began) > 2*primaryDownWait {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestResponseEndsOnlyIfItsNodeIsBothSilentAndReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRemoteCaller(t, perigee.NodeSuspect, func(r *http.Request) (*http.Response, error) {
			body, out := io.Pipe()
			context.AfterFunc(r.Context(), func() { out.CloseWithError(r.Context().Err()) })
			return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: body}, nil
		})
		body, err := c.call()
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()

		began := time.Now()
		time.AfterFunc(3*time.Second, func() { c.observe("par-1", perigee.NodeAlive) })
		time.AfterFunc(6*time.Second, func() { c.observe("par-1", perigee.NodeSuspect) })
		_, err = io.ReadAll(body)
		if took := time.Since(began); !errors.Is(err, ErrFailedOver) || took.Round(time.Second) != 6*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}
