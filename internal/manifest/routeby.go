package manifest

import (
	"errors"
	"path"
	"strings"

	"github.com/perigee-edge/perigee"
)

// RouteBySubdomain is the value of route_by that takes a database's name from the label of a wildcard route. Any other value
// is a path whose last segment is "*".
const RouteBySubdomain = "subdomain"

// CheckRouteBy validates a value of route_by.
func CheckRouteBy(value string) error {
	prefix, isPattern := strings.CutSuffix(value, "*")
	isPath := isPattern && strings.HasPrefix(prefix, "/") && strings.HasSuffix(prefix, "/") && !strings.ContainsAny(prefix, "*%?#")
	if value == RouteBySubdomain || (isPath && path.Clean(value) == value) {
		return nil
	}
	return errors.New(`use "subdomain", or a path that ends in the name, as in "/teams/*"`)
}

// RoutedDatabase returns the database, such as tenants/acme, that route_by finds in a request, or "". It ignores case and
// resolves dot segments, as the function may do.
func RoutedDatabase(m *perigee.Manifest, subdomain, decodedPath string) string {
	for declaration, d := range m.SQL { // at most one has the key
		if d.RouteBy == "" {
			continue
		}

		name := subdomain
		if d.RouteBy != RouteBySubdomain {
			rest, ok := strings.CutPrefix(strings.ToLower(path.Clean(decodedPath)), strings.ToLower(strings.TrimSuffix(d.RouteBy, "*")))
			if !ok {
				return ""
			}
			name, _, _ = strings.Cut(rest, "/")
		}
		if perigee.CheckTenantName(name) == nil {
			return declaration + "/" + name
		}
	}
	return ""
}
