package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// checkReadsCookie rejects a cookie that no read could use.
func (c *manifestChecker) checkReadsCookie(m *perigee.Manifest) {
	if m.ReadsCookie && !canUseReadsCookie(m) {
		c.addProblem("reads_cookie", `the function has no local reads, so it sees all writes already: add reads = "local", or remove this key`)
	}
}

// canUseReadsCookie is also true for a function that calls others, because it passes the cookie on to them.
func canUseReadsCookie(m *perigee.Manifest) bool {
	used := manifest.HasLocalReads(m) || manifest.UsesOthers(m)
	for _, d := range m.SQL { // JavaScript chooses local reads in its code
		codeMayChoose := d.Reads == "" && d.File == "" && m.Source != ""
		used = used || codeMayChoose
	}
	return used
}
