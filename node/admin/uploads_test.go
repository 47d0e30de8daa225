package admin

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// interruptedNode makes an offer, and then passes all requests to outage until the given time.
type interruptedNode struct {
	outage  http.RoundTripper
	until   time.Time
	offered bool
}

func (n *interruptedNode) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.offered && time.Now().Before(n.until) {
		return n.outage.RoundTrip(r)
	}

	n.offered = true
	io.Copy(io.Discard, r.Body)
	return answers{"/v1/uploads": UploadOffer{Node: "fra-1"}, "/v1/uploads/fra-1": struct{}{}}.RoundTrip(r)
}

type revokedConnection struct{}

func (revokedConnection) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, peerlink.ErrIdentityRefused
}

func TestUploadWaitsOnlyWhileItCanStillSucceed(t *testing.T) {
	withHead := func(head byte) answers {
		return answers{"/v1/functions/shop": FunctionStatus{Heads: []perigee.Digest{{head}}}}
	}

	for name, tt := range map[string]struct {
		outage       http.RoundTripper
		lasts, takes time.Duration
		want         perigee.NodeID
		fails        bool
	}{
		"replica restarts":   {outage: withHead(1), lasts: 40 * time.Second, takes: 40 * time.Second, want: "fra-1"},
		"replica stays down": {outage: withHead(1), lasts: time.Hour, takes: time.Minute, fails: true},
		"another deploy":     {outage: withHead(2), lasts: time.Hour, takes: uploadRetryDelay},
		"revoked key":        {outage: revokedConnection{}, lasts: time.Hour, takes: uploadRetryDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			u := &bundleUpload{
				client:   NewClient(&interruptedNode{outage: tt.outage, until: began.Add(tt.lasts)}, "test"),
				function: "shop",
				heads:    []perigee.Digest{{1}},
				archive:  strings.NewReader("bundle"),
				size:     6,
				progress: func(DeployEvent) {},
			}

			got, err := u.run(t.Context(), time.Minute)
			if got != tt.want || (err != nil) != tt.fails || time.Since(began) != tt.takes {
				t.Errorf("%s: got %q, %v after %v, want %q after %v", name, got, err, time.Since(began), tt.want, tt.takes)
			}
		})
	}
}
