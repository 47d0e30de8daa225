package origin

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
)

// ListingAdvice tells the author of a function in an environment, or in production, how to allow requests to o. An
// environment is first pointed to the same environment of another function, because the plain name is production's.
func ListingAdvice(o Origin, e perigee.Environment) string {
	if e.Name == "" {
		return fmt.Sprintf("list %q under outbound in perigee.toml", o)
	}
	place := fmt.Sprintf("under outbound in [environments.%s] of perigee.toml", e.Name)
	if o.Scheme != Function || strings.Contains(o.Host+"-", "-"+e.Name+"-") {
		return fmt.Sprintf("list %q %s", o, place)
	}
	e.Of = o.Host
	if name, err := e.FunctionName(); err == nil && !e.IsPreview() {
		return fmt.Sprintf(`deploy %s with --env %s and list "fn:%s" %s (%q may be production)`, o.Host, e.Name, name, place, o)
	}
	return fmt.Sprintf("deploy a preview of %s for the same branch, or list another environment of it %s (%q may be production)", o.Host, place, o)
}
