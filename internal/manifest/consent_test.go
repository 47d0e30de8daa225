package manifest_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/trigger"
)

var (
	production   = perigee.Environment{}
	staging      = perigee.Environment{Name: "staging"}
	preview      = perigee.Environment{Name: "preview", Branch: "cart"}
	otherPreview = perigee.Environment{Name: "preview", Branch: "search"}
)

func function(name string, e perigee.Environment) *perigee.Manifest {
	if e != production {
		e.Of, name = name, bundle.Counterpart(name, e)
	}
	return &perigee.Manifest{Name: name, Environment: e}
}

func mayUseStore(owner, user *perigee.Manifest, k *manifest.StoreKind) bool {
	functions := map[string]*perigee.Function{"shop": {Live: &perigee.Revision{Manifest: *owner}}}
	v := &perigee.View{Desired: &perigee.Desired{Functions: functions}}
	_, _, refusal := manifest.FindOwner(v, user, manifest.Store{Kind: k, Name: "a", Owner: "shop"})
	return refusal == nil
}

func TestWildcardsOfEveryListStayWithinTheirEnvironment(t *testing.T) {
	type list struct {
		toml   string
		admits func(owner, user *perigee.Manifest) bool
	}
	lists := map[string]list{
		"allowed_callers": {"private = true\nallowed_callers = [%q]", func(owner, user *perigee.Manifest) bool {
			return manifest.UserOf(user).MayCall(owner)
		}},
		"allowed_senders": {"allowed_senders.jobs = [%q]\non = [{queue = 'jobs'}]", func(owner, user *perigee.Manifest) bool {
			outOfScope := func(perigee.KeyID, string) bool { return false }
			return trigger.DecideSend(&perigee.Revision{Manifest: *user}, owner, "jobs", outOfScope) == trigger.Allowed
		}},
	}
	for _, k := range manifest.StoreKinds {
		lists[k.Table] = list{k.Table + ".a.allowed_functions = [%q]", func(owner, user *perigee.Manifest) bool { return mayUseStore(owner, user, k) }}
	}
	for field := range reflect.TypeFor[perigee.Manifest]().Fields() {
		if key := field.Tag.Get("toml"); strings.HasPrefix(key, "allowed_") && lists[key].admits == nil {
			t.Errorf("%s is missing from this test", key)
		}
	}

	for key, l := range lists {
		for _, tt := range []struct {
			release, pattern string
			owner, user      perigee.Environment
			want             bool
		}{
			{"0.7", "admin-*", production, production, true},
			{"0.7", "blog-*", production, production, false},
			{"0.7", "admin-*", production, staging, false},
			{"0.7", "*", production, preview, false},
			{"0.7", "admin-*", staging, production, false},
			{"0.7", "admin-*", staging, staging, true},
			{"0.7", "admin-*", preview, preview, true},
			{"0.7", "admin-*", preview, otherPreview, false},
			{"0.7", "admin-ui", staging, production, true},
			{"0.7", "*-staging", production, staging, true},
			{"0.7", "admin-ui-preview-*", staging, preview, true},
			{"0.6", "admin-*", production, preview, false},
		} {
			owner, _, err := bundle.DecodeManifest("perigee.toml", fmt.Appendf(nil, l.toml, tt.pattern))
			if err != nil {
				t.Fatal(err)
			}
			owner.Compatibility, owner.Environment = tt.release, tt.owner

			if got := l.admits(owner, function("admin-ui", tt.user)); got != tt.want {
				t.Errorf("%s: %+v: admitted: %t", key, tt, got)
			}
		}
	}
}

func TestEnvironmentInheritsWildcardsForItselfOnly(t *testing.T) {
	for _, pattern := range []string{"admin-*", "*-ui", "*"} {
		top, doc, err := bundle.DecodeManifest("perigee.toml", fmt.Appendf(nil, "state.a.allowed_functions = [%q]", pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, release := range []string{"0.7"} {
			for _, e := range []perigee.Environment{staging, preview} {
				owner, err := bundle.SelectEnvironment(top, doc, e)
				if err != nil {
					t.Fatal(err)
				}
				owner.Compatibility, owner.Environment = release, e

				for _, from := range []perigee.Environment{production, staging, preview, otherPreview} {
					user, want := function("admin-ui", from), from == e && release == "0.7"
					if got := mayUseStore(owner, user, manifest.Bucket); got != want {
						t.Errorf("%s in %s with the defaults of %s admits %s: %t", pattern, e.Name, release, user.Name, got)
					}
				}
			}
		}
	}
}
