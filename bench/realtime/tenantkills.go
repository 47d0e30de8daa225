//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// erasurePatience is how long erased values may remain on a running node.
const erasurePatience = 3 * time.Minute

// tenantWriter inserts rows into one database, one at a time. Their IDs count them, so a lost row makes an ID return.
type tenantWriter struct {
	name    string
	creator perigee.NodeID

	mu                   sync.Mutex // guards the rest
	highest, acked, lost int
}

// measureTenantKills kills nodes under writes, and erases a tenant during each outage. Then it searches the disks.
func (b *bench) measureTenantKills(ctx context.Context, dir string) error {
	fmt.Fprintln(os.Stderr, "SEED", b.seed)
	ids := []perigee.NodeID{"wdc-1", "fra-1", "ams-1", "par-1"}
	return b.withWorld(ctx, dir, ids, func(w *world) error {
		if err := w.deployTenants(ctx); err != nil {
			return err
		}
		writers := []*tenantWriter{
			{name: "eu-kept-0", creator: "wdc-1"}, {name: "eu-kept-1", creator: "ams-1"},
			{name: "kept-0", creator: "wdc-1"}, {name: "kept-1", creator: "fra-1"},
		}
		for _, t := range writers {
			if _, err := w.gateway(t.creator, tenantsFunction).awaitCall(ctx, t.name, "create"); err != nil {
				return err
			}
		}

		var gateways []server
		for _, id := range ids {
			gateways = append(gateways, w.gateway(id, tenantsFunction))
		}
		running, cancel := context.WithCancel(ctx)
		var clients sync.WaitGroup
		defer clients.Wait()
		defer cancel()
		for _, t := range writers {
			clients.Go(func() {
				for i := 0; sleep(running, 5*callPause) == nil; i++ {
					t.write(running, gateways[i%len(ids)])
				}
			})
		}

		rng, kills := rand.New(rand.NewPCG(b.seed, 0)), b.scaled(30)
		for i := range kills {
			victim := rng.IntN(len(ids))
			doomed := fmt.Sprint([]string{"eu-erased-", "erased-"}[i%2], i)
			survivor := gateways[(victim+1+rng.IntN(len(ids)-1))%len(ids)]
			if err := w.killBesideTenants(ctx, w.nodes[ids[victim]], survivor, doomed, writers); err != nil {
				return fmt.Errorf("kill %d, of %s: %w", i+1, ids[victim], err)
			}
		}
		cancel()
		clients.Wait()

		lost, acked := 0, 0
		for _, t := range writers {
			rows, err := w.gateway(t.creator, tenantsFunction).awaitCall(ctx, t.name, "rows")
			if err != nil {
				return err
			}
			lost, acked = lost+t.lost+max(0, t.highest-rows), acked+t.acked
		}
		printCount("tenant_kill_lost", lost, acked)
		if lost > 0 {
			return errors.New("acknowledged writes were lost")
		}
		return w.searchForTenants(ctx, kills)
	})
}

func (t *tenantWriter) write(ctx context.Context, s server) {
	id, err := s.call(ctx, t.name, "insert")
	if err != nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.lost += max(0, t.highest+1-id)
	t.highest = id
	t.acked++
}

func (t *tenantWriter) acknowledged() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acked
}

// killBesideTenants fills a new database, kills a node, and erases that database. It restarts the node once all writers have resumed.
func (w *world) killBesideTenants(ctx context.Context, victim *cluster.Member, survivor server, doomed string, writers []*tenantWriter) error {
	for _, method := range []string{"create", "insert?count=3"} {
		if _, err := survivor.awaitCall(ctx, doomed, method); err != nil {
			return err
		}
	}
	if err := await(ctx, func() error { return w.checkVoters(ctx) }); err != nil {
		return err
	}

	victim.Kill()
	if _, err := survivor.awaitCall(ctx, doomed, "erase"); err != nil {
		return err
	}
	for _, t := range writers {
		inFlight := t.acknowledged() + 1
		if err := await(ctx, func() error {
			if t.acknowledged() <= inFlight {
				return fmt.Errorf("%s accepts no writes", t.name)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return victim.Restart(ctx)
}

// checkVoters returns an error unless every cell of the tenants can lose a node.
func (w *world) checkVoters(ctx context.Context) error {
	time.Sleep(5 * callPause)
	s, err := w.first.Client.State(ctx, tenantsFunction)
	if err != nil {
		return err
	}
	for name, primary := range s.Groups() {
		r := primary.Replication
		if r == nil || r.Changing || len(r.Replicas) < voters || slices.ContainsFunc(r.Replicas, func(r perigee.Replica) bool { return !r.Current }) {
			return fmt.Errorf("%s lacks current voters: %+v", name, r)
		}
	}
	return nil
}

// searchForTenants counts the files with values that must not be there. The values of the other tenants prove that the search works.
func (w *world) searchForTenants(ctx context.Context, erasures int) error {
	search := func(members []*cluster.Member, prefixes ...string) (found []string, err error) {
		var values [][]byte
		for _, prefix := range prefixes {
			values = append(values, []byte("PLANTED "+prefix))
		}
		err = await(ctx, func() error { // running nodes delete files
			found = nil
			for _, m := range members {
				files, err := filesWith(m.Dir, values)
				if err != nil {
					return err
				}
				found = append(found, files...)
			}
			return nil
		})
		return found, err
	}

	began, us := time.Now(), []*cluster.Member{w.first}
	erased, err := search(w.Members(), "erased-", "eu-erased-")
	for err == nil && len(erased) > 0 && time.Since(began) < erasurePatience && sleep(ctx, time.Second) == nil {
		erased, err = search(w.Members(), "erased-", "eu-erased-")
	}
	printFigure("tenant_erasure_s", time.Since(began).Seconds())
	outside, errOutside := search(us, "eu-")
	inside, errInside := search(w.Members(), "eu-kept-")
	control, errControl := search(us, "kept-")
	if err := errors.Join(err, errOutside, errInside, errControl); err != nil {
		return err
	}

	printCount("tenant_eu_files_in_us", len(outside), len(inside))
	printCount("tenant_erased_files", len(erased), erasures)
	switch {
	case len(inside) == 0 || len(control) == 0:
		return errors.New("the search does not find the values of the remaining tenants")
	case len(outside)+len(erased) > 0:
		return fmt.Errorf("these files have values that they must not have: %s", strings.Join(slices.Concat(outside, erased), ", "))
	}
	return nil
}
