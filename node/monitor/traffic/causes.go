package traffic

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// Cause is a group of requests that failed or were refused for the same reason.
type Cause struct {
	Latest    *admin.Request
	First     time.Time
	Count     int
	Revisions []perigee.RevisionID // sorted; empty if the function did not run
	Routes    map[string]int       // Count by routestats.RouteOf
}

// Text describes the cause in the words of its latest request.
func (c Cause) Text() string { return reason(c.Latest) }

func reason(r *admin.Request) string {
	if r.Reason != "" {
		return r.Reason
	}
	return fmt.Sprintf("The function responded with %d %s.", r.Status, cmp.Or(http.StatusText(r.Status), "as its status"))
}

// variablePart matches the numbers and IDs by which messages of one cause differ, as in "no order 4711".
var variablePart = regexp.MustCompile(`\b[0-9a-fA-F-]*[0-9][0-9a-fA-F-]*`)

// Causes groups the exceptions, refusals and 5xx responses among some requests. The most frequent cause comes first.
func Causes(requests []*admin.Request) []Cause {
	type key struct {
		status int
		text   string
	}
	var causes []Cause
	index := map[key]int{}
	for _, r := range requests {
		if r.Status < 500 && r.Reason == "" {
			continue
		}
		k := key{r.Status, variablePart.ReplaceAllString(reason(r), "0")}
		if _, known := index[k]; !known {
			index[k], causes = len(causes), append(causes, Cause{Latest: r, First: r.Time, Routes: map[string]int{}})
		}
		c := &causes[index[k]]
		c.Count++
		c.Routes[routestats.RouteOf(r.Method, r.Path)]++
		if r.Time.After(c.Latest.Time) {
			c.Latest = r
		} else if r.Time.Before(c.First) {
			c.First = r.Time
		}
		if at, known := slices.BinarySearch(c.Revisions, r.Revision); !known && r.Revision != "" {
			c.Revisions = slices.Insert(c.Revisions, at, r.Revision)
		}
	}
	slices.SortFunc(causes, func(a, b Cause) int { return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Text(), b.Text())) })
	return causes
}
