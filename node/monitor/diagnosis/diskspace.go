package diagnosis

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

const maxDiskReportItems = 4

// DiskUse is something that takes space on a disk.
type DiskUse struct {
	Function string // "" if it belongs to none
	What     string // such as "the data" or "compiled code"
	Bytes    int64
}

// diskSpaceWarnings reports the stages before a disk is full. Each has its own kind, because problems of one kind share an
// incident, and an early warning that lasts for months would hide the later stages.
func (s *Snapshot) diskSpaceWarnings() (out []admin.Problem) {
	add := func(kind admin.ProblemKind, details scopedText) {
		m := publicText("on the disk of %s, ", s.Self.ID).then(details)
		out = append(out, s.ownProblemWithParts(kind, "perigee node ls", m))
	}

	if s.DiskSpace != "" {
		add(admin.ProblemDiskSpace, publicText("%s", s.DiskSpace).then(s.largestDiskUses()))
	}
	if len(s.HistoryLosses) > 0 {
		add(admin.ProblemHistoryShortened, s.historyReach())
	}
	return out
}

func (s *Snapshot) largestDiskUses() (m scopedText) {
	uses := slices.SortedFunc(slices.Values(s.DiskUsage), func(a, b DiskUse) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.What, b.What), cmp.Compare(a.Function, b.Function))
	})

	separator := "; most space is taken by "
	for _, use := range uses[:min(len(uses), maxDiskReportItems)] {
		mib := use.Bytes >> 20
		if mib <= 0 {
			break
		}
		name := use.What
		if use.Function != "" {
			name += " of " + use.Function
		}
		m = m.then(publicText("%s", separator), functionText(use.Function, name), publicText(" (%d MiB)", mib))
		separator = ", "
	}
	return m
}

func (s *Snapshot) historyReach() (m scopedText) {
	separator := "history was shortened for lack of space here or on a replica, so a restore now reaches back to "
	for _, loss := range s.HistoryLosses[:min(len(s.HistoryLosses), maxDiskReportItems)] {
		m = m.then(publicText("%s%s for ", separator, loss.Reach.Format(time.RFC3339)), functionText(loss.Function, loss.Store))
		separator = ", and to "
	}
	if more := len(s.HistoryLosses) - maxDiskReportItems; more > 0 {
		m = m.then(publicText("%searlier times for %d more", separator, more))
	}
	return m
}
