package worker

import (
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// environmentNames lets the code of an environment use production's names. A request to stock.internal, or to a queue of
// stock, goes to the first function under outbound that is a deployed environment of stock. It grants no access, because
// the rewritten request is checked like any other.
type environmentNames struct {
	callees []string // the functions under outbound
	view    func() *perigee.View
	next    http.RoundTripper
}

// withEnvironmentNames returns next itself for a function in production.
func withEnvironmentNames(m *perigee.Manifest, view func() *perigee.View, next http.RoundTripper) http.RoundTripper {
	t := &environmentNames{view: view, next: next}
	for _, entry := range m.Outbound {
		if name, ok := strings.CutPrefix(entry, "fn:"); ok {
			t.callees = append(t.callees, name)
		}
	}
	if m.Environment.Name == "" || len(t.callees) == 0 {
		return next
	}
	return t
}

// RoundTrip implements http.RoundTripper.
func (t *environmentNames) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL == nil || r.URL.Scheme != "http" {
		return t.next.RoundTrip(r)
	}
	labels := strings.Split(strings.TrimSuffix(strings.ToLower(r.URL.Host), ":80"), ".")
	var function *string
	switch {
	case len(labels) == 2 && labels[1] == "internal":
		function = &labels[0]
	case len(labels) == 4 && labels[2] == "queue" && labels[3] == "internal":
		function = &labels[1]
	default:
		return t.next.RoundTrip(r)
	}
	*function = t.resolve(*function)
	out, u := r.WithContext(r.Context()), *r.URL
	u.Host = strings.Join(labels, ".")
	out.URL = &u
	if out.Host == r.URL.Host {
		out.Host = u.Host
	}
	return t.next.RoundTrip(out)
}

func (t *environmentNames) resolve(function string) string {
	if slices.Contains(t.callees, function) {
		return function
	}
	deployed := t.view().Desired.Functions
	for _, name := range t.callees {
		if fn := deployed[name]; fn != nil && fn.Live.Manifest.Environment.Of == function {
			return name
		}
	}
	return function
}
