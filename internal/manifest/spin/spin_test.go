package spin

import (
	"errors"
	"testing"
)

func TestMostSpecificRouteMatches(t *testing.T) {
	env := Env{RoutesKey: "/ /api/... /api/:user_id /api/me /files/:dir/..."}
	for path, want := range map[string][3]string{
		"/":            {"/"},
		"/api":         {"/api/..."},
		"/api/a%2Fb":   {"/api/:user_id", "", "a%2Fb"},
		"/api/me/":     {"/api/me"},
		"/api/me/cart": {"/api/...", "/me/cart"},
		"/files/a/b/":  {"/files/:dir/...", "/b/"},
		"/files":       {},
		"/apis":        {},
	} {
		h := env.Match(path)
		if got := [3]string{h.Get("spin-matched-route"), h.Get("spin-path-info"), h.Get("spin-path-match-user-id")}; got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestComponentSeesOnlyItsOwnVariables(t *testing.T) {
	env := Env{RoutesKey: "/", TemplateKey("url"): "{{host}}/{{ key }}", ValueKey("host"): "{{ key }}", ValueKey("key"): "k", "MODE": "m"}
	if got, err := env.Variable("url"); got != "{{ key }}/k" {
		t.Errorf("url = %q, %v", got, err)
	}
	for name, want := range map[string]error{"key": ErrUndefined, "mode": ErrUndefined, "URL": ErrInvalidName} {
		if _, err := env.Variable(name); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}

	delete(env, ValueKey("key"))
	if got, err := env.Variable("url"); err == nil {
		t.Errorf("without its secret, url = %q", got)
	}
}

func TestEnvironmentSuppliesVariablesWithoutSpinManifest(t *testing.T) {
	env := Env{"MODE": "m", ValueKey("key"): "k"}
	for name, want := range map[string]string{"mode": "m", "key": "k"} {
		if got, err := env.Variable(name); got != want || env.Hides(ValueKey(name)) {
			t.Errorf("%s = %q, %v, or it is hidden", name, got, err)
		}
	}
}
