package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/callgraph"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
)

// checkReadsCookie rejects a cookie that no read could use. A function that calls others passes it on to them.
func (c *manifestChecker) checkReadsCookie(m *perigee.Manifest) {
	if !m.ReadsCookie {
		return
	}

	used := defaults.HasLocalReads(m) || callgraph.UsesOthers(m)
	for _, d := range m.SQL { // JavaScript chooses local reads in its code
		codeMayChoose := d.Reads == "" && d.File == "" && m.Source != ""
		used = used || codeMayChoose
	}
	if !used {
		c.addProblem("reads_cookie", `the function has no local reads, so it sees all writes already: add reads = "local", or remove this key`)
	}
}
