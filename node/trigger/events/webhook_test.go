package events

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest/webhook"
	"github.com/perigee-edge/perigee/storage/kv"
)

// guest stands in for the runtime behind a Gate.
type guest struct{ edgeproxy.Local }

func (guest) Invoke(_ context.Context, _ *perigee.Function, _ perigee.RevisionID, w http.ResponseWriter, _ *http.Request) (edgeproxy.Result, error) {
	w.WriteHeader(http.StatusTeapot)
	return edgeproxy.Result{}, nil
}

func TestWebhookIsDeliveredOnceAndOnlyWithValidSignature(t *testing.T) {
	w := newWorld(t, perigee.Trigger{Webhook: webhook.GitHub, Secret: "HUB", Path: "/hub"})
	r, _ := w.start()
	secret, refused := "old\nnew", ""
	g := &Gate{
		Local: guest{}, Runner: r, Now: time.Now,
		Secret: func(_ context.Context, function, name string) (string, error) {
			if function != "digest" || name != "HUB" || secret == "" {
				return "", errors.New("it has no value")
			}
			return secret, nil
		},
		Path:   func(_ *perigee.Manifest, r *http.Request) string { return r.URL.Path },
		Refuse: func(_ string, _ perigee.RevisionID, _, text string) { refused = text },
	}
	post := func(method, path, key, id, body string, header ...string) int {
		t.Helper()
		mac := hmac.New(sha256.New, []byte(key))
		mac.Write([]byte(body))
		in := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
		in.Header.Set("X-Hub-Signature-256", "sha256="+hex.EncodeToString(mac.Sum(nil)))
		in.Header.Set("X-Github-Delivery", id)
		in.Header.Set("X-Github-Event", "push")
		for _, name := range header {
			in.Header.Set(name, "forged")
		}
		out := httptest.NewRecorder()
		fn := w.View().Desired.Functions["digest"]
		if _, err := g.Invoke(in.Context(), fn, fn.Live.ID, out, in); err != nil {
			t.Fatal(err)
		}
		return out.Code
	}
	for _, c := range []struct {
		what, method, path, key, id, body string
		want                              int
	}{
		{"genuine", "POST", "/hub", "new", "1", "{}", 202},
		{"sent again", "POST", "/hub", "new", "1", "{}", 200},
		{"signed with the old secret", "POST", "/hub/", "old", "2", "{}", 202},
		{"signed by a stranger", "POST", "/hub", "guess", "3", "{}", 401},
		{"in another method", "PUT", "//hub", "guess", "3", "{}", 401},
		{"too large", "POST", "/hub", "new", "3", strings.Repeat("x", MaxWebhook+1), 413},
		{"a page at the same path", "GET", "/hub", "", "", "", http.StatusTeapot},
		{"for the function", "POST", "/", "", "", "", http.StatusTeapot},
	} {
		if got := post(c.method, c.path, c.key, c.id, c.body, "Ce-Subject"); got != c.want {
			t.Errorf("%s: %d, want %d (%s)", c.what, got, c.want, refused)
		}
	}
	for range 2 {
		w.want("webhook /hub push")
	}
	secret = "" // the secret was removed
	if got := post("POST", "/hub", "new", "4", "{}"); got != 503 || !strings.Contains(refused, "no value") {
		t.Errorf("without a secret: %d, %s", got, refused)
	}
	secret = "new"
	w.forgetful.Store(true)
	if got := post("POST", "/hub", "new", "5", "{}"); got != 503 {
		t.Errorf("what could not be noted: %d", got)
	}
	w.forgetful.Store(false)
	if got := post("POST", "/hub", "new", "5", "{}"); got != 202 {
		t.Errorf("the same again: %d", got)
	}
	w.want("webhook /hub push")
	g.Runner = New(Config{Bucket: func(_, _ string) kv.Bucket {
		return func(r *http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusServiceUnavailable, Body: http.NoBody, Request: r}, errors.New("the home can't be reached")
		}
	}})
	if got := post("POST", "/hub", "new", "6", "{}"); got != 503 {
		t.Errorf("without a home: %d", got)
	}
	if len(w.got) > 0 {
		t.Errorf("told twice: %s", <-w.got)
	}
}
