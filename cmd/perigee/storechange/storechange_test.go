package storechange

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

type cluster struct{ err error }

func (c cluster) State(context.Context, string) (s admin.State, _ error) {
	if c.err != nil {
		return s, c.err
	}
	kept := func(kind string) []perigee.KeptStore {
		return []perigee.KeptStore{{Function: "shop", Kind: kind, Bucket: "a", Role: kv.KeptPrimary, Keys: 1, Bytes: 2048}}
	}
	return admin.State{Buckets: kept(""), Databases: kept(perigee.KindSQL), Blobs: kept(perigee.KindBlob), Objects: kept(perigee.KindObjects)}, nil
}

func (c cluster) Queues(context.Context, string) ([]admin.QueueStatus, error) {
	return []admin.QueueStatus{{Queue: "jobs", Waiting: 2, Dead: 1}}, c.err
}

func newManifest() *perigee.Manifest {
	return &perigee.Manifest{
		Name:    "shop",
		State:   map[string]perigee.Bucket{"a": {History: 5}, "empty": {}},
		SQL:     map[string]perigee.Database{"a": {}},
		Blobs:   map[string]perigee.BlobStore{"a": {}},
		Objects: map[string]perigee.ObjectClass{"Room": {Namespace: "a"}},
		On:      []perigee.Trigger{{Queue: "jobs"}},
	}
}

func TestWarningsNameTheDataThatIsLost(t *testing.T) {
	type m = *perigee.Manifest
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for i, c := range []struct {
		change func(m)
		want   string
	}{
		{func(m m) { delete(m.State, "empty") }, ""},
		{func(m m) { m.SQL = map[string]perigee.Database{"b": {StoredAs: "a"}} }, ""},
		{func(m m) { m.Blobs["a"] = perigee.BlobStore{Store: "s3:media"} }, ""},
		{func(m m) { m.Objects = map[string]perigee.ObjectClass{"Hall": {Namespace: "a"}} }, ""},
		{func(m m) { m.SQL["a"] = perigee.Database{History: 2 * defaultHistory} }, ""},
		{func(m m) { m.SQL = map[string]perigee.Database{"b": {}} }, `database a of shop \(2.0 KiB\) .* 2030-01-31; .* stored_as = "a" under \[sql.b\].*`},
		{func(m m) { m.SQL["a"] = perigee.Database{Function: "other"} }, "database a .* 2030-01-31"},
		{func(m m) { m.SQL["a"] = perigee.Database{History: defaultHistory / 2} }, "database a .* earlier versions .*"},
		{func(m m) { m.State["a"] = perigee.Bucket{Store: perigee.StoreNATS} }, "bucket a .* 2030-01-31"},
		{func(m m) { m.State["a"] = perigee.Bucket{TTL: defaultHistory} }, "bucket a .* shorter ttl.*"},
		{func(m m) { m.State["a"] = perigee.Bucket{History: 1} }, "bucket a .* only 1 earlier value"},
		{func(m m) { m.Blobs = nil }, "blob store a .* 2030-01-31"},
		{func(m m) { m.Objects["Room"] = perigee.ObjectClass{Namespace: "a", Deleted: true} }, "object namespace a .* 2030-01-31"},
		{func(m m) { m.Objects["Room"] = perigee.ObjectClass{Namespace: "a", HistorySize: perigee.MiB} }, "object namespace a .* earlier versions .*"},
		{func(m m) { m.On = nil }, `queue jobs of shop \(3 messages\) .* 2030-01-31`},
		{func(m m) { m.On[0].Queue = "tasks" }, "queue jobs .* keeps its messages .*"},
	} {
		next := newManifest()
		c.change(next)
		warnings, loss := Warnings(t.Context(), cluster{}, newManifest(), next, now)
		says := func(pattern string) bool { return regexp.MustCompile(pattern).MatchString(strings.Join(warnings, "")) }
		if (loss != NoLoss) != says("will be deleted|deletes|keeps only") || (loss == FinalLoss) != says("deletes|keeps only") {
			t.Errorf("case %d: the loss is %v for %q", i, loss, warnings)
		}
		if got := strings.Join(warnings, "\n"); !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("case %d: %q, want %s", i, got, c.want)
		}
	}
}

func TestFirstDeployOverAnEarlyRevisionWarnsOfItsHistoryLimit(t *testing.T) {
	live := record.Migrate(*newManifest())
	got, _ := Warnings(t.Context(), cluster{}, &live, newManifest(), time.Now())
	if len(got) != 1 || !strings.Contains(got[0], "default history_size") {
		t.Errorf("got %q", got)
	}
}

func TestRollbackToAnEarlyRevisionWarnsOnlyIfItLowersAHistoryLimit(t *testing.T) {
	early := record.Migrate(*newManifest())
	if got, _ := Warnings(t.Context(), cluster{}, newManifest(), &early, time.Now()); len(got) != 0 {
		t.Errorf("from the default limit: got %q", got)
	}

	live := newManifest()
	live.Objects["Room"] = perigee.ObjectClass{Namespace: "a", HistorySize: 1 << 40}
	if got, _ := Warnings(t.Context(), cluster{}, live, &early, time.Now()); len(got) != 1 {
		t.Errorf("from a chosen limit: got %q", got)
	}
}

func TestRenameIsNotAdvisedOverStoreWithData(t *testing.T) {
	s, _ := cluster{}.State(t.Context(), "shop")
	mistake := newManifest()
	mistake.SQL = map[string]perigee.Database{"b": {}}
	if advice := compare(mistake, newManifest(), "")[0].renameAdvice(s); advice != "" {
		t.Errorf("the rollback advises %q", advice)
	}
}

func TestRemovalNamesTheStoresAndTheirDeletionDate(t *testing.T) {
	now, preview := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), newManifest()
	preview.Environment = perigee.Environment{Of: "shop", Name: "preview", Branch: "a"}
	for want, m := range map[string]*perigee.Manifest{
		`\[sql.a\].* its queues .* 2030-01-31`: newManifest(),
		`again with stored_as = "a" .*state.b`: {State: map[string]perigee.Bucket{"b": {ID: "1", StoredAs: "a"}}},
		"with the preview$":                    preview,
		"^$":                                   {State: map[string]perigee.Bucket{"a": {Store: perigee.StoreNATS}}},
	} {
		if got := Removal(m, now); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%q, want %s", got, want)
		}
	}
}

func TestStoresOfUnknownSizeAreAnnounced(t *testing.T) {
	got, _ := Warnings(t.Context(), cluster{errors.New("timeout")}, newManifest(), &perigee.Manifest{}, time.Now())
	if strings.Count(strings.Join(got, ""), "size unknown") != 6 {
		t.Errorf("warnings: %q", got)
	}
}

func TestWorkersWithOneBucketNameAreRefusedOrWarned(t *testing.T) {
	var functions []admin.FunctionStatus
	for name, environment := range map[string]string{"shop": "", "shop-staging": "staging", "thumbs": ""} {
		m := newManifest()
		m.Environment.Name = environment
		functions = append(functions, admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: *m}}})
	}
	got, err := UnsharedBuckets(newManifest(), []string{"a", "b", "a"}, functions)
	if err != nil || len(got) != 1 || !strings.Contains(got[0], "a is not shared with thumbs:") {
		t.Errorf("warnings %q, error %v", got, err)
	}

	m := newManifest()
	m.Name = "new"
	if _, err := UnsharedBuckets(m, []string{"a"}, functions); err == nil || !strings.Contains(err.Error(), "blob.a = {}") {
		t.Errorf("a new Worker: %v", err)
	}

	m.Blobs["a"] = perigee.BlobStore{Function: "thumbs"}
	if got, err := UnsharedBuckets(m, []string{"a"}, functions); err != nil || len(got) != 0 {
		t.Errorf("a shared store: warnings %q, error %v", got, err)
	}
}

func TestJurisdictionOfASharedBucketBindsItsOwner(t *testing.T) {
	m := newManifest()
	m.Placement.Residency = []string{"eu27"}
	m.Blobs["a"] = perigee.BlobStore{Function: "media"}
	for residency, refused := range map[string]bool{"": true, "eu": true, "fra wdc": true, "eu27": false, "fra": false} {
		owner := &perigee.Function{Name: "media", Live: &perigee.Revision{}}
		owner.Live.Manifest.Placement.Residency = strings.Fields(residency)
		err := CheckJurisdiction(manifest.Blob.All(m)[0], "eu27", []admin.FunctionStatus{{Function: owner}})
		if (err != nil) != refused {
			t.Errorf("an owner with the residency %q: %v", residency, err)
		}
	}
}
