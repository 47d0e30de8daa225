package replica

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/atomicfile"
)

// aheadFile exists in the directory of a sole voter that has acknowledged writes while its learner was away, until the
// learner has them. It is outside the database so that it survives damage to it: the learner must not take over from such a
// copy without an operator's consent.
const aheadFile = "ahead"

// IsAhead reports whether the database had acknowledged writes that its learner lacked.
func (s Stored) IsAhead() bool { return isAhead(s.Dir) }

func isAhead(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, aheadFile))
	return err == nil
}

// noteAhead is called before the writes up to an index are acknowledged without waiting for a learner.
func (g *Group) noteAhead(index uint64) {
	config := g.state.Config
	if !config.isSoleVoter(g.id) || len(config.Learners) == 0 || !g.learnerDropped && slices.ContainsFunc(config.Learners, g.receivesEntries) {
		return
	}
	if g.aheadUpTo == 0 {
		if err := atomicfile.WriteSync(filepath.Join(g.db.Load().Dir(), aheadFile), nil); err != nil {
			g.log.Warn("cannot record that the standby is behind", "err", err)
		}
	}
	g.aheadUpTo = index
}

// clearAhead removes the file once another member has the writes. Only a leader calls it.
func (g *Group) clearAhead() {
	if g.aheadUpTo == 0 || g.learnerDropped || g.state.Config.isSoleVoter(g.id) && g.learnerMatch() < g.aheadUpTo {
		return
	}
	// If a power cut undoes the removal, the next start repeats it.
	if err := os.Remove(filepath.Join(g.db.Load().Dir(), aheadFile)); err == nil || errors.Is(err, fs.ErrNotExist) {
		g.aheadUpTo = 0
	}
}
