package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/callgraph"
)

// checkReadsCookie rejects a cookie that no read could use. A function that calls others passes it on to them.
func (c *manifestChecker) checkReadsCookie(m *perigee.Manifest) {
	if !m.ReadsCookie {
		return
	}
	used := m.Reads == "local" || callgraph.UsesOthers(m)
	for _, b := range m.State {
		used = used || b.Reads == "local"
	}
	for _, b := range m.Blobs {
		used = used || b.Reads == "local"
	}
	for _, d := range m.SQL { // JavaScript chooses local reads in its code
		used = used || d.Reads == "local" || d.Reads == "" && d.File == "" && m.Source != ""
	}
	if !used {
		c.addProblem("reads_cookie", `the function has no local reads, so it sees all writes already: add reads = "local", or remove this key`)
	}
}
