package origin

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// ListingAdvice tells the author of a function in an environment, or in production, how to allow requests to o. An
// environment is first pointed to the same environment of another function, because the plain name is production's.
func ListingAdvice(o Origin, e perigee.Environment) string {
	place := ListingPlace(e)
	if e.Name == "" || o.Scheme != Function || strings.Contains(o.Host+"-", "-"+e.Name+"-") {
		return fmt.Sprintf("list %q %s", o, place)
	}
	e.Of = o.Host
	if name, err := e.FunctionName(); err == nil && !e.IsPreview() {
		return fmt.Sprintf(`deploy %s with --env %s and list "fn:%s" %s (%q may be production)`, o.Host, e.Name, name, place, o)
	}
	return fmt.Sprintf("deploy a preview of %s for the same branch, or list another environment of it %s (%q may be production)", o.Host, place, o)
}

// ListingPlace says where the outbound rules of an environment, or of production, are written.
func ListingPlace(e perigee.Environment) string {
	if e.Name == "" {
		return "under outbound in perigee.toml"
	}
	return fmt.Sprintf("under outbound in [environments.%s] of perigee.toml", e.Name)
}

// databasePorts are those of SQL Server, MySQL, PostgreSQL, AMQP, Redis and MongoDB.
var databasePorts = []uint16{1433, 3306, 5432, 5672, 6379, 27017}

// DenialAdvice is ListingAdvice for a connection that was denied. A driver without a URL connects to localhost, and a rule
// for that address would then not help.
func DenialAdvice(o Origin, e perigee.Environment) string {
	if o.Scheme == TCP && o.IsLoopback() && slices.Contains(databasePorts, o.Port) {
		return "set the database's URL, such as DATABASE_URL, because drivers use localhost without one; " +
			"only for a server on the node itself, " + ListingAdvice(o, e)
	}
	return ListingAdvice(o, e)
}

// IsLoopback reports whether the host is the machine that connects to it.
func (o Origin) IsLoopback() bool {
	address, err := netip.ParseAddr(o.Host)
	return o.Scheme != Function && (o.Host == "localhost" || (err == nil && address.IsLoopback()))
}
