package admin

import (
	"fmt"
	"slices"
	"testing"
)

func TestPagesListEachStoredOrActiveObjectOnce(t *testing.T) {
	stored := []Object{{ID: "b", Bytes: 1}, {ID: "d", Bytes: 1}, {ID: "e", Bytes: 1}, {ID: "g", Bytes: 1}}
	var active []Object
	for _, id := range []string{"h", "d", "a", "c", "i", "j"} {
		active = append(active, Object{ID: id, ObjectActivity: ObjectActivity{Sockets: 2}})
	}
	want := []string{"a02", "b10", "c02", "d12", "e10", "g10", "h02", "i02", "j02"}
	for limit := 1; limit <= len(want)+1; limit++ {
		var got []string
		for after, more := "", true; more; more = after != "" {
			page := ObjectPage{Objects: slices.DeleteFunc(slices.Clone(stored), func(o Object) bool { return o.ID <= after })}
			if len(page.Objects) > limit {
				page = ObjectPage{Objects: page.Objects[:limit], Next: page.Objects[limit-1].ID}
			}
			if page.Merge(active, after, limit); len(page.Objects) > limit {
				t.Fatalf("a page has %d objects, but the limit is %d", len(page.Objects), limit)
			}
			for _, o := range page.Objects {
				got = append(got, fmt.Sprintf("%s%d%d", o.ID, o.Bytes, o.Sockets))
			}
			after = page.Next
		}
		if !slices.Equal(got, want) {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
	}
}

func TestJoinedPagesListEveryObjectOnce(t *testing.T) {
	cells := []string{"adefk", "", "bcfz", "g"} // f is moving
	for limit := 1; limit < 12; limit++ {
		got := ""
		for after, more := "", true; more; more = after != "" {
			pages := make([]ObjectPage, len(cells))
			for i, ids := range cells {
				var objects []Object
				for _, id := range ids {
					objects = append(objects, Object{ID: string(id)})
				}
				pages[i].Merge(objects, after, max(1, limit-i)) // a cell may return fewer than it was asked for
			}
			page := JoinObjectPages(pages, limit)
			if len(page.Objects) > limit {
				t.Errorf("limit %d: a page has %d objects", limit, len(page.Objects))
			}
			for _, o := range page.Objects {
				got += o.ID
			}
			after = page.Next
		}
		if got != "abcdefgkz" {
			t.Errorf("limit %d: got %s", limit, got)
		}
	}
}
