package restore

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// restoreDomains gives a removed function its customers' domains back. A function that still exists keeps its present ones,
// because those that it has lost were removed on purpose. A failure is only a warning, since the restore has taken effect.
func (f *functionRestore) restoreDomains(ctx context.Context) {
	var ofOperators, ofOthers []string
	for d := range f.source.Backup.Desired().Domains.All() {
		switch {
		case d.Function != f.Function || d.Lost || d.Suspended != 0:
		case d.ByOperator:
			ofOperators = append(ofOperators, d.Host)
		default:
			ofOthers = append(ofOthers, d.Host)
		}
	}
	hosts := slices.Concat(ofOperators, ofOthers)
	if len(hosts) == 0 {
		return
	}
	slices.Sort(hosts)

	if f.live == nil {
		f.Progress("adding the domains of %s", f.Function)
		_, errOperators := f.Admin.AddDomains(ctx, f.Function, ofOperators)
		_, errOthers := f.Admin.RestoreDomains(ctx, f.Function, ofOthers)
		if err := cmp.Or(errOperators, errOthers); err != nil {
			f.Warn("add the domains of %s: %v", f.Function, err)
		}
	}

	present, err := f.Admin.Domains(ctx, f.Function)
	if err != nil {
		f.Warn("list the domains of %s: %v", f.Function, err)
		return
	}
	for _, host := range hosts {
		_, found := slices.BinarySearchFunc(present, host, func(d admin.Domain, host string) int { return strings.Compare(d.Host, host) })
		if !found {
			f.Warn("%s was a domain of %s at the time of the backup: `perigee domain add %[2]s %[1]s` adds it again", host, f.Function)
		}
	}
}
