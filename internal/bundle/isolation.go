package bundle

import (
	"path"

	"github.com/perigee-edge/perigee"
)

// IsolationChoice returns the lines among which the author of a server has to choose, if it relies on memory that is reset.
func IsolationChoice(m *perigee.Manifest) string {
	lasting := `isolation = "server" to run it as one long-lived instance`
	if path.Ext(m.Source) == ".py" {
		lasting += ` (a WSGI app needs "shared" or a container instead)`
	}
	return "in perigee.toml, set " + lasting + `, or isolation = "request" to accept this`
}
