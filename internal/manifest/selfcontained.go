package manifest

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// IsSelfContained reports whether a manifest shows where a request belongs before anything is measured. Either the function
// can reach only its own stores, or it asks for local reads and has no database connection.
func IsSelfContained(m *perigee.Manifest) bool { return WhyNotSelfContained(m) == "" }

// WhyNotSelfContained names the part of a manifest that ties a function to something at an unknown distance, or returns "".
func WhyNotSelfContained(m *perigee.Manifest) string {
	isOutside := func(rule string) bool { return rule != "fn:"+m.Name }
	switch {
	case AllowsTCP(m):
		return "outbound has a tcp:// rule"
	case HasLocalReads(m): // the owner has said that pages belong near their clients
		return ""
	case slices.ContainsFunc(m.Outbound, isOutside):
		return "outbound lists a host or another function"
	case strings.Contains(m.Next, ":"):
		return "next names a host or another function"
	case AnyStore(m, func(s Store) bool { return s.Kind == Objects && !s.Deleted }):
		return "it uses Durable Objects"
	case AnyStore(m, func(s Store) bool { return s.Owner != "" }):
		return "it uses a store of another function"
	case AnyStore(m, func(s Store) bool { return s.External != "" }):
		return "it has a store in NATS or S3"
	}
	return ""
}
