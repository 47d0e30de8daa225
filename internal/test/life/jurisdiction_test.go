//go:build linux

package life

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	teams       = "teams" // the function whose tenants have the jurisdiction "eu"
	teamStore   = "teams/berlin"
	teamText    = "berlin wrote " // begins each of that tenant's rows
	teamsRegion = perigee.Region("fra")
)

var writeInEU = action{name: teamStore, stores: []string{teamStore}, send: func(ctx context.Context, u *user, id string) (response, error) {
	return u.fetch(ctx, teams, "/"+teamStore, id)
}}

// euTenant is a tenant to which the users of all regions write. The EU never has three nodes here, so its requests rightly fail
// while one of them is down, and its data cannot outlive them. It therefore has a function and a journal of its own.
type euTenant struct {
	journal *journal
	judged  time.Time
	stop    func() // returns when the users' requests have ended
}

// openEUTenant deploys the function and starts its users, unless that is done or impossible.
func (r *run) openEUTenant() {
	if r.euTenant != nil || !r.product.hasTenants || len(r.fleet.in(teamsRegion)) == 0 {
		return
	}
	r.perigee("deploy", "../"+teams, "--timeout", patience.String())
	r.settle()

	ctx, cancel := context.WithCancel(r.ctx)
	var users sync.WaitGroup
	r.euTenant = &euTenant{journal: &journal{}, stop: func() { cancel(); users.Wait() }}
	for _, u := range r.users {
		member := newUser(u.Visitor, r.euTenant.journal)
		users.Go(func() { member.browse(ctx, r.ctx, 5*requestInterval, []action{writeInEU}, 0) })
	}
	r.tasks.Go(users.Wait)
	r.awaitEUTenant()
}

func (r *run) awaitEUTenant() {
	from := time.Now()
	r.await("a write to the tenant in the EU", func() error {
		requests := r.euTenant.journal.since(from)
		succeeded := slices.ContainsFunc(requests, func(q request) bool { return !q.pending() && q.err == nil })
		return errorIf(!succeeded, "none has succeeded:%s", excerpt(describe(failures(requests))))
	})
}

// checkEUTenant searches the disks for the tenant's rows, and returns its requests that have not been judged yet.
func (r *run) checkEUTenant() []request {
	t := r.euTenant
	if t == nil {
		return nil
	}
	r.awaitEUTenant()

	var inside, outside []string
	for _, m := range r.fleet.members() {
		out, err := m.Run(r.ctx, "sh", "-c", `grep -rlsF "$1" . || true`, "sh", teamText) // files may vanish meanwhile
		r.must(err)
		for file := range strings.FieldsSeq(out) {
			if m.Region == teamsRegion {
				inside = append(inside, file)
			} else {
				outside = append(outside, fmt.Sprintf("%s has rows in %s", m.ID, file))
			}
		}
	}
	r.must(errorIf(len(inside) == 0, "no disk in the EU has the text %q", teamText))
	r.check("files_outside_jurisdiction", len(r.fleet.members()), outside)

	from := t.judged
	t.judged = time.Now()
	return r.awaitResponses(t.journal, from, t.judged)
}

// closeEUTenant checks the tenant and deletes its function, if one of the machines that are about to leave for good is in the EU.
func (r *run) closeEUTenant(leaving ...*machine) {
	if r.euTenant == nil || !slices.ContainsFunc(leaving, func(m *machine) bool { return m.Region == teamsRegion }) {
		return
	}
	r.checkWrites(r.checkEUTenant())
	r.euTenant.stop()
	r.perigee("rm", teams, "--data", "--yes")
	r.sleep(15 * time.Second) // as `node rm` advises, because it refuses until the data is gone
	r.euTenant = nil
	delete(r.ledger, teamStore)
}
