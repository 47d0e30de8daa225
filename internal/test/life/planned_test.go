//go:build linux

package life

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const retirementTarget = 10 * time.Minute

// grow adds a node. A full cluster replaces one.
func (r *run) grow() {
	if len(r.fleet.members()) == maxNodes {
		r.removeOne()
	}
	r.fleet.growTo(len(r.fleet.members()) + 1)
}

// removeOne removes a running node. Its users keep the connections that they have.
func (r *run) removeOne() {
	m := r.victim()
	r.closeEUTenant(m)
	r.fleet.setMembers(r.fleet.except(m))
	r.must(r.operate("node rm " + string(m.ID)))
	r.fleet.awaitExit(m)
	r.settle()
}

func (r *run) shrink() {
	for len(r.fleet.members()) > 1 {
		r.removeOne()
	}
}

func (r *run) retireCells() {
	cells := len(r.state().Cells)
	r.beforeRetirement = time.Now().Truncate(time.Second)
	r.shrink()
	// A cell with objects may yet become empty, so the wait ends early only if none is left.
	s := r.state()
	for began := time.Now(); len(s.Cells) > 0 && time.Since(began) < retirementTarget; s = r.state() {
		r.sleep(statusInterval)
	}
	r.logf("ending with %s", r.layout())
	r.check("empty_groups", cells, filter(slices.Sorted(maps.Keys(s.Cells)), func(name string) bool {
		return !slices.ContainsFunc(s.Objects, func(k perigee.KeptStore) bool { return k.Group() == name && k.Keys > 0 })
	}))
	r.perigee("backup", "status", "--wait", patience.String())
	r.perigee("backup", "verify", "s3:vault")
}

// moveRooms creates cells, as users would after some minutes. One region's room moves there, and another's moves there and back.
func (r *run) moveRooms() {
	primary := r.primary()
	for i, m := range r.fleet.except(primary)[:2] {
		room := "chat-" + string(userRegions[max(0, slices.Index(userRegions, m.Region))])
		r.perigee("objects", "move", club, "Room", room, string(m.ID))
		if i > 0 {
			r.perigee("objects", "move", club, "Room", room, string(primary.ID))
		}
		r.perigee("objects", "move", club, "Room", room, "--auto")
	}
}

func (r *run) reboot() {
	m := r.victim()
	r.crowd(firstVisit, func() {
		r.fleet.stop(m)
		r.awaitService()
		r.fleet.start(m, r.program)
	})
}

// upgrade hands each node over to a new process, after a deploy has left a revision that must not return.
func (r *run) upgrade() {
	r.product.release(box)
	r.awaitService()
	r.crowd(callContainer, func() {
		for _, m := range r.fleet.members() {
			_, err := r.tryOn(m, "node", "upgrade")
			r.must(err)
			r.settle()
		}
	})
}

func (r *run) deploy() {
	r.product.release(club)
	r.product.release(box)
}

func (r *run) rollBack() {
	for _, function := range []string{club, box} {
		good := r.product.live[function]
		r.product.release(function)
		r.awaitService()
		r.journal.setReplaced(good, time.Time{})
		r.perigee("rollback", function)
		r.product.finishRollout(function, good)
	}
}

func (r *run) split() {
	candidate := r.product.deploy(club, "--split", "50")
	r.awaitService()
	r.perigee("split", club, "100")
	r.awaitService()
	if r.rng.IntN(2) == 0 {
		r.perigee("promote", club)
		r.product.finishRollout(club, candidate)
	} else {
		r.perigee("rollback", club)
		r.product.retire(candidate)
	}
}

func (r *run) changeSecret() {
	r.product.finishRollout(secret, r.product.setSecret())
}

// preview checks that a preview starts with production's data, and keeps its writes and its secret to itself.
func (r *run) preview() {
	const store = "rooms/chat-wdc"
	before := r.stored(club, store)
	r.product.retire(r.product.setSecret("--all-previews", "--dir", "../club"))
	branch := r.product.nextVersion("branch")
	out := r.perigee("deploy", "../club", "--copy-data", "production", "--allow-access", "--preview", branch)
	name := regexp.MustCompile(`club-preview-` + branch + `-\w+`).FindString(out)
	copied := r.stored(name, store)
	for id := range before {
		r.must(errorIf(copied[id] == 0, "the preview lacks %s", id))
	}
	_, err := r.users[0].fetch(r.ctx, name, "/"+store, branch)
	r.must(err)
	r.must(errorIf(r.stored(club, store)[branch] > 0, "the preview wrote to production"))
	r.perigee("preview", "rm", club, branch)
}

// restrict sets a hard rule that excludes the primary's region if there is another, and then lifts it.
func (r *run) restrict(flag string) {
	candidates := r.fleet.except(r.fleet.in(r.primary().Region)...)
	if len(candidates) == 0 {
		candidates = r.fleet.members()
	}
	r.perigee("placement", "set", club, flag, string(r.anyOf(candidates).Region))
	r.awaitService()
	r.perigee("placement", "set", club, flag, "")
}

// callBuggyRoute checks that a route which throws on every node does not move a healthy page to another region.
func (r *run) callBuggyRoute() {
	const rounds, pagesPerRound = 15, 4
	u, regionPattern := r.users[max(0, slices.Index(userRegions, r.primary().Region))], regexp.MustCompile(`\bregion=[^,]+`)
	visit := func() (regions []string) {
		for range pagesPerRound {
			resp, err := u.fetch(r.ctx, club, "/about", "")
			r.must(err)
			regions = append(regions, regionPattern.FindString(resp.receipt))
		}
		return regions
	}
	var usual, during []string
	for range rounds {
		usual = visit()
	}
	for i := range rounds {
		_, err := u.fetch(r.ctx, club, fmt.Sprint("/invoices/", i), "")
		r.must(errorIf(err == nil, "the buggy route works"))
		during = append(during, visit()...)
	}
	r.check("diverted_requests", len(during), filter(during, func(region string) bool { return region == "" || !slices.Contains(usual, region) }))
}
