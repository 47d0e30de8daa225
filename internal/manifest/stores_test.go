package manifest

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// oneOfEach returns a manifest with a store of each kind.
func oneOfEach(name string, link func(*Store)) perigee.Manifest {
	m := perigee.Manifest{
		Name:    name,
		State:   map[string]perigee.Bucket{"a": {StoredAs: "old"}},
		SQL:     map[string]perigee.Database{"a": {StoredAs: "old"}},
		Blobs:   map[string]perigee.BlobStore{"a": {StoredAs: "old"}},
		Objects: map[string]perigee.ObjectClass{"a": {Namespace: "old"}},
	}
	RelinkStores(&m, link)
	return m
}

func TestEveryKindIsSharedOnlyWithItsOwnersConsent(t *testing.T) {
	v := &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{}}}
	for _, m := range []perigee.Manifest{
		oneOfEach("shop", func(s *Store) { s.Allowed = []string{"web-*"} }),
		oneOfEach("web-1", func(s *Store) { s.Owner, s.Allowed = "shop", []string{"*"} }),
	} {
		v.Desired.Functions[m.Name] = &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	}
	lists := func(pattern string) func(*perigee.Manifest, []string) bool {
		return func(_ *perigee.Manifest, patterns []string) bool { return slices.Contains(patterns, pattern) }
	}
	for _, k := range StoreKinds {
		if _, own, refusal := FindStoreOwner(v, "web-1", Store{Kind: k, Name: "a", Owner: "shop"}, lists("web-*")); refusal != nil || own.Stored != "old" {
			t.Errorf("%s: stored as %q, %v", k.Noun, own.Stored, refusal)
		}
		for owner, want := range map[string]string{"shop": `add "blog" to ` + k.Table + ".a.allowed_functions", "web-1": "owns no " + k.Noun, "gone": "not deployed"} {
			_, _, refusal := FindStoreOwner(v, "blog", Store{Kind: k, Name: "a", Owner: owner}, lists("blog"))
			if refusal == nil || !strings.Contains(refusal.Message, want) || refusal.Forbidden != (owner == "shop") {
				t.Errorf("%s of %s: %v, want %q", k.Noun, owner, refusal, want)
			}
		}
	}
}

func TestRelinkingACopyLeavesTheOriginal(t *testing.T) {
	original := oneOfEach("shop", func(*Store) {})
	m := original
	RelinkStores(&m, func(s *Store) { s.Owner = "other" })
	if len(OwnStores(&original)) != len(StoreKinds) || len(OwnStores(&m)) != 0 || m.KeepsState() {
		t.Errorf("the original owns %v, and the copy %v", OwnStores(&original), OwnStores(&m))
	}
}

func TestLookupsOfEachRequestDoNotAllocate(t *testing.T) {
	m := oneOfEach("shop", func(*Store) {})
	n := testing.AllocsPerRun(100, func() {
		AnyStore(&m, func(s Store) bool { return s.Owner != "" })
		SQL.Named(&m, "a")
		Objects.Owners(&m)
	})
	if n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestSharingAdviceNamesTheTableOfAnEnvironment(t *testing.T) {
	staging := &perigee.Manifest{Name: "shop-staging", Environment: perigee.Environment{Of: "shop", Name: "staging"}}
	s := Store{Kind: Bucket, Name: "kv"}
	for owner, want := range map[string]string{
		"shop": `["shop-staging"] and environments.staging.state.kv.function = "shop" in perigee.toml`,
		"blog": `in the perigee.toml of blog, and environments.staging.state.kv.function = "blog" in that of shop`,
	} {
		if got := SharingAdvice(staging, s, &perigee.Manifest{Name: owner}, s); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
