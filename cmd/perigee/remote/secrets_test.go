package remote

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// secretList is a node that answers every request with this JSON.
type secretList string

func (l secretList) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	_, err := w.WriteString(string(l))
	return w.Result(), err
}

func TestAddSecretsSkipsVariablesAndTheSecretsOfTriggers(t *testing.T) {
	set := secretList(`[{"name": "USERNAME"}, {"name": "MODE"}, {"name": "HOOK"}, {"name": "PASSWORD"}]`)
	m := &perigee.Manifest{Name: "shop", Env: map[string]string{"MODE": ""}, On: []perigee.Trigger{{Secret: "HOOK"}}}
	added, err := AddSecrets(t.Context(), &admin.UserClient{Client: admin.NewClient(set, "fra-1")}, m)
	if want := []string{"PASSWORD", "USERNAME"}; err != nil || !slices.Equal(added, want) || !slices.Equal(m.Secrets, want) {
		t.Errorf("added %q, %v; the manifest has %q", added, err, m.Secrets)
	}
}
