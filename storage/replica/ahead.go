package replica

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// A file with the database's name exists in the directory DIR.ahead while a sole voter has acknowledged writes that its learner
// lacks because it was away. It contains the group's ID. The learner must not take over from such a copy without an operator's
// consent, so the file is outside the Host's directory, where it survives the damage or deletion of the copy.

func aheadPath(hostDir, name string) string {
	return filepath.Join(filepath.Clean(hostDir)+".ahead", name)
}

// IsAhead reports whether a Host's replica of a group has, or had, acknowledged writes that its learner lacks.
func IsAhead(hostDir, name string, group uint64) bool {
	data, err := os.ReadFile(aheadPath(hostDir, name))
	other, errContent := strconv.ParseUint(string(data), 10, 64)
	return !errors.Is(err, fs.ErrNotExist) && (errContent != nil || other == group)
}

func (g *Group) writeAhead() error {
	path := aheadPath(g.host.cfg.Dir, g.name)
	dir := filepath.Dir(path)
	return errors.Join(os.MkdirAll(dir, 0o700), osfile.SyncDir(filepath.Dir(dir)), osfile.WriteSync(path, strconv.AppendUint(nil, g.group, 10)))
}

// removeAhead leaves the file of a later group alone. If a power cut undoes the removal, the next leadership repeats it.
func (g *Group) removeAhead() {
	if dir := g.host.cfg.Dir; !IsAhead(dir, g.name, g.group) || os.Remove(aheadPath(dir, g.name)) == nil {
		g.aheadUpTo = 0
	}
}

// noteAhead is called before the writes up to an index are acknowledged without waiting for a learner.
func (g *Group) noteAhead(index uint64) {
	config := g.state.Config
	if !config.isSoleVoter(g.id) || len(config.Learners) == 0 {
		return
	}
	learnerFollows := !g.learnerDropped && slices.ContainsFunc(config.Learners, g.receivesEntries)
	if learnerFollows {
		return
	}

	if g.aheadUpTo == 0 {
		if err := g.writeAhead(); err != nil {
			g.log.Warn("cannot record that the standby is behind", "err", err)
		}
	}
	g.aheadUpTo = index
}

// clearAhead removes the file once another member has the writes. Only a leader calls it.
func (g *Group) clearAhead() {
	if g.aheadUpTo == 0 || g.learnerDropped {
		return
	}
	stillAhead := g.state.Config.isSoleVoter(g.id) && g.learnerMatch() < g.aheadUpTo
	if stillAhead {
		return
	}
	g.removeAhead()
}
