//go:build linux

package life

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// ledger has the requests that may have written to each store.
type ledger map[string][]request

// checkWrites adds requests to the ledger, and compares the whole ledger with the stores.
func (r *run) checkWrites(requests []request) {
	acknowledged := 0
	for _, q := range requests {
		for _, store := range q.action.stores {
			store = inRegion(store, q.region)
			r.ledger[store] = append(r.ledger[store], q)
			acknowledged += oneIf(q.err == nil)
		}
	}
	var lost, doubled []string
	for store, writes := range r.ledger {
		function := club
		if store == teamStore {
			function = teams
		}
		copies := r.stored(function, store)
		isLost := func(q request) bool { return q.err == nil && copies[q.id] == 0 && !r.journal.mayBeLost(q) }
		isDoubled := func(q request) bool { return copies[q.id] > 1 }
		mayBeLate := store == "mails" || store == "members" // the queue and the Workflow write these
		for began := time.Now(); mayBeLate && slices.ContainsFunc(writes, isLost) && time.Since(began) < patience; {
			r.sleep(time.Second)
			copies = r.stored(function, store)
		}
		for _, q := range filter(writes, isLost) {
			lost = append(lost, fmt.Sprintf("%s lacks %s", store, q))
		}
		doubled = append(doubled, describe(filter(writes, isDoubled))...)
		r.ledger[store] = filter(writes, func(q request) bool { return !isLost(q) && !isDoubled(q) }) // each counts once
	}
	r.check("lost_writes", acknowledged, lost)
	r.check("doubled_writes", acknowledged, doubled)
}

// checkPayments finds the payments that were charged but not recorded.
func (r *run) checkPayments(requests []request) {
	charged, recorded := filter(requests, r.journal.wasCharged), r.stored(club, "payments")
	r.check("half_finished_requests", len(charged), describe(filter(charged, func(q request) bool { return recorded[q.id] == 0 })))
}

// checkSchedule checks that the schedule, which is due every minute, still runs.
func (r *run) checkSchedule() {
	r.checkOnce("stopped_schedules", r.retry(patience, func() error {
		due := time.Now().Truncate(time.Minute)
		return errorIf(r.stored(club, "ticks")[fmt.Sprint(due.UnixMilli())] == 0, "the run of %s is missing", due.Format(timeFormat))
	}))
}

// stored returns how often a store has each ID.
func (r *run) stored(function, store string) map[string]int {
	var ids []string
	r.await("the contents of "+store, func() error {
		resp, err := r.users[0].fetch(r.ctx, function, "/stored/"+store, "")
		return cmp.Or(err, json.Unmarshal([]byte(resp.body), &ids))
	})
	copies := map[string]int{}
	for _, id := range ids {
		copies[id]++
	}
	return copies
}
