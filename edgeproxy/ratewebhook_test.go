package edgeproxy

import (
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

type webhookLocal struct{ Local }

func (webhookLocal) IsWebhook(_ *perigee.Manifest, r *http.Request) bool {
	return r.URL.Path == "/hook"
}

func TestWebhookCountsTowardRateLimitOnlyIfRejected(t *testing.T) {
	w := newWorld("fra-1")
	w.change(func(m *perigee.Manifest) {
		m.Limits.Rate = perigee.RateLimit{Requests: 1, Per: perigee.Duration(time.Hour)}
	})
	p := newProxy(t, w, "fra-1", webhookLocal{newLocal(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "forged" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})}, newHops(), quiet)
	for _, step := range []struct {
		path string
		want int
	}{{"/hook", 200}, {"/hook", 200}, {"/", 200}, {"/", 429}, {"/hook", 200}, {"/hook?forged", 401}, {"/hook?forged", 429}} {
		rec, _ := send(p, request("POST", step.path, nil))
		equal(t, step.path, rec.Code, step.want)
	}
}
