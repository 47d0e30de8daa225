package storechange

import (
	"maps"
	"testing"

	"github.com/perigee-edge/perigee"
)

func deployed(live perigee.Manifest, kept ...perigee.Manifest) *perigee.Function {
	fn := &perigee.Function{Live: &perigee.Revision{Manifest: live}}
	for _, m := range kept {
		fn.Kept = append(fn.Kept, &perigee.Revision{Manifest: m})
	}
	return fn
}

func TestRenamedStoreReturnsAfterARevisionWithoutIt(t *testing.T) {
	renamed := perigee.Manifest{State: map[string]perigee.Bucket{"accounts": {ID: "1", StoredAs: "users"}}}
	next := &perigee.Manifest{State: map[string]perigee.Bucket{"accounts": {ID: "1"}}}
	if err := KeepRenamed(deployed(perigee.Manifest{}, renamed), next); err != nil || !maps.Equal(next.State, renamed.State) {
		t.Errorf("got %+v, %v", next.State, err)
	}
}

func TestRenamedStoreKeepsItsDataIfItsIDStays(t *testing.T) {
	type buckets = map[string]perigee.Bucket
	renamed := buckets{"accounts": {ID: "1", StoredAs: "users"}}
	for name, tt := range map[string]struct{ live, next, want buckets }{
		"rename":       {buckets{"users": {ID: "1"}}, buckets{"accounts": {ID: "1"}}, renamed},
		"next deploy":  {renamed, buckets{"accounts": {ID: "1"}}, renamed},
		"rename again": {renamed, buckets{"people": {ID: "1"}}, buckets{"people": {ID: "1", StoredAs: "users"}}},
		"rename back":  {renamed, buckets{"users": {ID: "1"}}, buckets{"users": {ID: "1"}}},
		"another ID":   {buckets{"users": {ID: "1"}}, buckets{"accounts": {ID: "2"}}, buckets{"accounts": {ID: "2"}}},
		"no ID":        {buckets{"users": {}}, buckets{"accounts": {}}, buckets{"accounts": {}}},
		"placeholder":  {buckets{"a": {ID: "x"}, "b": {}}, buckets{"b": {ID: "x"}}, buckets{"b": {ID: "x"}}},
		"reused name":  {buckets{"users": {ID: "1"}}, buckets{"accounts": {ID: "1"}, "users": {ID: "2"}}, nil},
	} {
		err := KeepRenamed(deployed(perigee.Manifest{State: tt.live}), &perigee.Manifest{State: tt.next})
		if (err != nil) != (tt.want == nil) || (err == nil && !maps.Equal(tt.next, tt.want)) {
			t.Errorf("%s: got %+v, %v", name, tt.next, err)
		}
	}

	next := &perigee.Manifest{SQL: map[string]perigee.Database{"new": {ID: "1"}}}
	err := KeepRenamed(deployed(perigee.Manifest{SQL: map[string]perigee.Database{"old": {ID: "1"}}}), next)
	if err != nil || next.SQL["new"].StoredAs != "old" {
		t.Errorf("database: got %+v, %v", next.SQL, err)
	}
}
