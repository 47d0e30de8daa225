package worker

import (
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/storage/blob/s3api"
)

// partOf names a call to a guestService in the request's timeline. It leaves out the key, which is a user's data.
func partOf(u *url.URL) (timeline.Kind, string) {
	host := strings.TrimSuffix(strings.ToLower(u.Host), ".internal")
	dot := strings.LastIndexByte(host, '.')
	store, service := host[:max(dot, 0)], host[dot+1:]
	switch service {
	case "state":
		return timeline.State, store
	case "sql":
		if u.Path != "/databases" { // the host of that listing names no database
			return timeline.SQL, store[strings.LastIndexByte(store, '.')+1:] // without the tenant
		}
	case "blob":
		return timeline.Blob, store
	case "s3":
		store, _ = s3api.Target(u)
		return timeline.Blob, store
	case "queue":
		return timeline.Send, store
	}
	return timeline.Service, service
}
