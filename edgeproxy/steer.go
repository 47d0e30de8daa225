package edgeproxy

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// The query parameters for steering. They are for clients that can't set header fields, and are
// removed from the URL that the guest sees.
const (
	queryPrefer = "perigee-prefer"
	queryForce  = "perigee-force"
)

// steerRequest holds a client's steering options. Headers override query parameters, and force overrides prefer.
type steerRequest struct{ prefer, force string }

// extractSteering reads the steering options and returns the query without them.
func extractSteering(h http.Header, query string) (steerRequest, string) {
	var w steerRequest
	if strings.Contains(query, "perigee") || strings.IndexByte(query, '%') >= 0 {
		query = w.takeQuery(query)
	}
	if v := h[headerPrefer]; len(v) > 0 {
		w.prefer = v[0]
	}
	if v := h[headerForce]; len(v) > 0 {
		w.force = v[0]
	}
	return w, query
}

// takeQuery extracts the steering parameters and returns the rest of the query byte for byte.
func (w *steerRequest) takeQuery(query string) string {
	var rest []string
	found := false
	for part := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(part, "=")
		if k, err := url.QueryUnescape(key); err == nil {
			key = k
		}
		var to *string
		switch key {
		case queryPrefer:
			to = &w.prefer
		case queryForce:
			to = &w.force
		default:
			rest = append(rest, part)
			continue
		}
		found = true
		if v, err := url.QueryUnescape(value); err == nil && *to == "" {
			*to = v
		}
	}
	if !found {
		return query
	}
	return strings.Join(rest, "&")
}

// The values of a manifest's steer key.
const (
	steerOff    = "off"
	steerPrefer = "prefer" // the default
	steerForce  = "force"
)

var steerLevels = []string{steerOff, steerPrefer, steerForce} // each level includes the previous ones

// steering checks steering options against the levels allowed by the function and by the operator (most). A forbidden
// or invalid preference is ignored, but a forbidden or invalid forced region is an error.
func steering(w steerRequest, fn *perigee.Function, most string) (placement.Steer, *problem) {
	allowed := cmp.Or(fn.Live.Manifest.Steer, steerPrefer)
	if slices.Index(steerLevels, most) < slices.Index(steerLevels, allowed) {
		allowed = most
	}
	switch {
	case w.force != "" && allowed != steerForce:
		return placement.Steer{}, &problem{
			status: http.StatusForbidden, cause: "steer",
			what: "The function \"" + fn.Name + "\" does not let clients force a region.",
			rule: "steer = \"" + allowed + "\"",
			hint: "Retry without " + headerForce + " and " + queryForce + ". To allow them, both the manifest and node.toml need steer = \"force\".",
		}
	case w.force != "":
		if err := perigee.CheckLabel(w.force); err != nil {
			return placement.Steer{}, &problem{
				status: http.StatusBadRequest, cause: "steer",
				what: "The forced region is not a valid region name.",
				hint: err.Error(),
			}
		}
		return placement.Steer{Mode: placement.SteerForce, Place: w.force}, nil
	case w.prefer != "" && allowed != steerOff && perigee.CheckLabel(w.prefer) == nil:
		return placement.Steer{Mode: placement.SteerPrefer, Place: w.prefer}, nil
	}
	return placement.Steer{}, nil
}
