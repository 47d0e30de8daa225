package queue

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// After a failed rollout, the restrictions of both the live and the serving revision apply to senders.
func TestSenderNeedsPermissionFromOldAndNewRevisionAfterFailedRollout(t *testing.T) {
	t.Parallel()
	open := perigee.Manifest{Name: "digest", On: []perigee.Trigger{{Queue: "mail"}}, AllowedSenders: map[string][]string{"mail": {"shop"}}}
	private, closed := open, open
	private.Private, closed.AllowedSenders = true, map[string][]string{"mail": {}}
	for name, c := range map[string]struct {
		serving, live perigee.Manifest
		want          int
	}{
		"both consent":             {open, open, http.StatusAccepted},
		"the queue is removed":     {open, perigee.Manifest{Name: "digest"}, http.StatusAccepted},
		"a private one serves":     {private, open, http.StatusForbidden},
		"a private one failed":     {open, private, http.StatusForbidden},
		"the consent failed":       {closed, open, http.StatusForbidden},
		"the consent is withdrawn": {open, closed, http.StatusForbidden},
	} {
		w := newWorld(t, nil)
		w.mu.Lock()
		w.view = viewOf(c.live.On...)
		fn := w.view.Desired.Functions["digest"]
		fn.Live, fn.Kept = &perigee.Revision{ID: "new", Manifest: c.live}, []*perigee.Revision{{ID: "old", Manifest: c.serving}}
		w.mu.Unlock()
		r := w.runner()
		r.cfg.Rollout = func(*perigee.View, *perigee.Function) *placement.Rollout {
			return &placement.Rollout{Stage: placement.StageStopped, Live: "new", Before: "old"}
		}
		shop := &perigee.Manifest{Name: "shop", Outbound: []string{"fn:digest"}}
		resp, err := r.RevisionTransport(&perigee.Revision{Manifest: *shop}, nil).RoundTrip(httptest.NewRequest(http.MethodPost, "http://mail.digest.queue.internal/", nil))
		if err != nil || resp.StatusCode != c.want {
			t.Errorf("%s: got %v, %v, want status %d", name, resp, err, c.want)
		}
	}
}
