package routestats

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// maxHostBytes is the length of the longest DNS name.
const maxHostBytes = 253

// ClassOf returns the class of a request that entered the cluster in a region. Gateways and workers get the same result.
func ClassOf(r *http.Request, from perigee.Region) placement.RouteClass {
	host := r.Host
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return placement.RouteClass{
		Host:        strings.ToLower(strings.TrimSuffix(host[:min(len(host), maxHostBytes)], ".")),
		From:        from,
		Credentials: len(r.Header["Cookie"])+len(r.Header["Authorization"])+len(r.Header["X-Api-Key"]) > 0,
	}
}

func compareClasses(a, b placement.RouteClass) int {
	credentials := 0
	if a.Credentials {
		credentials++
	}
	if b.Credentials {
		credentials--
	}
	return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.From, b.From), credentials)
}
