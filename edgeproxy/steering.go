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

// Query parameters with which a client can request a region. They are for clients that cannot set headers, and are
// removed from the URL that the guest sees.
const (
	queryPreferRegion = "perigee-prefer"
	queryForceRegion  = "perigee-force"
)

// steeringOptions holds a client's steering options. Headers override query parameters, and force overrides prefer.
type steeringOptions struct{ prefer, force string }

// extractSteering reads the steering options and returns the query without them.
func extractSteering(h http.Header, query string) (steeringOptions, string) {
	var w steeringOptions
	if strings.Contains(query, "perigee") || strings.IndexByte(query, '%') >= 0 {
		query = w.extractFromQuery(query)
	}
	if v := h[headerPreferRegion]; len(v) > 0 {
		w.prefer = v[0]
	}
	if v := h[headerForceRegion]; len(v) > 0 {
		w.force = v[0]
	}
	return w, query
}

// extractFromQuery extracts the steering parameters and returns the rest of the query byte for byte.
func (w *steeringOptions) extractFromQuery(query string) string {
	var rest []string
	found := false
	for part := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(part, "=")
		if k, err := url.QueryUnescape(key); err == nil {
			key = k
		}
		var to *string
		switch key {
		case queryPreferRegion:
			to = &w.prefer
		case queryForceRegion:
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

// resolveSteering checks steering options against the levels allowed by the function and by the operator
// (maxLevel). A forbidden or invalid preference is ignored, but a forbidden or invalid forced region is an error.
func resolveSteering(w steeringOptions, fn *perigee.Function, maxLevel string) (placement.Steer, *errorResponse) {
	allowed := cmp.Or(fn.Live.Manifest.Steer, steerPrefer)
	if slices.Index(steerLevels, maxLevel) < slices.Index(steerLevels, allowed) {
		allowed = maxLevel
	}
	switch {
	case w.force != "" && allowed != steerForce:
		return placement.Steer{}, &errorResponse{
			status:          http.StatusForbidden,
			causeLabel:      "steer",
			message:         "The function \"" + fn.Name + "\" does not let clients force a region.",
			responsibleRule: "steer = \"" + allowed + "\"",
			remedy:          "Retry without " + headerForceRegion + " and " + queryForceRegion + ". To allow them, both the manifest and node.toml need steer = \"force\".",
		}
	case w.force != "":
		if err := perigee.CheckLabel(w.force); err != nil {
			return placement.Steer{}, &errorResponse{
				status:     http.StatusBadRequest,
				causeLabel: "steer",
				message:    "The forced region is not a valid region name.",
				remedy:     err.Error(),
			}
		}
		return placement.Steer{Mode: placement.SteerForce, Place: w.force}, nil
	case w.prefer != "" && allowed != steerOff && perigee.CheckLabel(w.prefer) == nil:
		return placement.Steer{Mode: placement.SteerPrefer, Place: w.prefer}, nil
	}
	return placement.Steer{}, nil
}
