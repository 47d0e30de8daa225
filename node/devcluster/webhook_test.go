package devcluster_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// The webhook arrives at a node that may not run the function. It is verified on an allowed node, which has the secret.
func TestWebhookArrivingOutsideResidencyIsVerifiedOnAllowedNode(t *testing.T) {
	t.Parallel()
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "wdc"}})
	m, archive := hello(t, perigee.Policy{Residency: []string{"eu"}})
	m.On = []perigee.Trigger{{Webhook: "github", Secret: "HUB", Path: "/hub"}}
	if _, to, err := f.Operator().SetSecret(t.Context(), m.Name, "HUB", []byte("old\nnew"), &m.Placement); err != nil || len(to) != 1 {
		t.Fatalf("sealed to %v: %v", to, err)
	}
	deploy(t, f, m, archive)
	client := f.Client(f.Members()[1])
	defer client.CloseIdleConnections()
	for _, c := range []struct {
		key, id string
		want    int
	}{{"new", "1", http.StatusAccepted}, {"new", "1", http.StatusOK}, {"old", "2", http.StatusAccepted}, {"guess", "3", http.StatusUnauthorized}} {
		mac := hmac.New(sha256.New, []byte(c.key))
		mac.Write([]byte("{}"))
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://hello.localhost/hub", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-GitHub-Delivery", c.id)
		r.Header.Set("X-Hub-Signature-256", "sha256="+hex.EncodeToString(mac.Sum(nil)))
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != c.want {
			t.Errorf("%s signed with %q: %d %s, %v, want %d", c.id, c.key, resp.StatusCode, body, err, c.want)
		}
	}
	for path, want := range map[string]int{"/hub": http.StatusOK, "/other": http.StatusNotFound} { // what `perigee trigger test` sends
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://perigee"+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set(edgeproxy.HeaderTrigger, "test")
		resp, err := f.Operator().Invoke(t.Context(), m.Name, r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("a sample for %s: %d, want %d", path, resp.StatusCode, want)
		}
	}
}
