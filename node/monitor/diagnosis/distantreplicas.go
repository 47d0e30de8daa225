package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

const (
	nearbyRTT   = 20 * time.Millisecond // the most that the distance between two nearby regions explains
	distantRTT  = 40 * time.Millisecond // from this wait, a nearby replica at least halves it
	slowLinkRTT = 75 * time.Millisecond // between nearby nodes; a burst of load explains less
)

// DistantReplicaHints reports the functions whose writes wait for a distant replica. It offers only remedies that a function
// can use, each with its price. Functions with the same primary and remedies share a hint.
func (s *StateSurvey) DistantReplicaHints(functions ...*perigee.Function) (out []admin.Problem) {
	names, waits := map[string][]string{}, map[string]time.Duration{}
	for _, fn := range functions {
		if wait, advice := s.replicaAdvice(fn); advice != "" {
			names[advice], waits[advice] = append(names[advice], fn.Name), wait
		}
	}
	for _, advice := range slices.Sorted(maps.Keys(names)) {
		out = append(out, stateProblem(admin.ProblemDistantReplica, admin.SeverityInfo, names[advice],
			fmt.Sprintf("each write of %s waits about %v %s", Abbreviate(names[advice]), waits[advice].Round(time.Millisecond), advice)))
	}
	return out
}

// replicaAdvice returns the measured wait of a function's writes with its cause and remedies, or "" if it is short.
func (s *StateSurvey) replicaAdvice(fn *perigee.Function) (wait time.Duration, advice string) {
	m := &fn.Live.Manifest
	if len(s.View.Desired.Primaries[fn.Name]) == 0 || !writesInRequests(m) || m.Replication == perigee.ReplicationAsync {
		return 0, ""
	}
	r := s.replication(fn.Name)
	// While a replica is missing or moving, the wait is temporary and has its own warning.
	if r == nil || r.Changing || slices.ContainsFunc(r.Replicas, func(c perigee.Replica) bool { return !c.Current }) {
		return 0, ""
	}
	wait, primary := time.Duration(r.WriteLatency), s.View.Observed.Nodes[r.Primary]
	if wait < distantRTT || primary == nil {
		return 0, ""
	}
	for _, c := range r.Replicas {
		if p := s.View.Observed.Nodes[c.Node]; p == nil || p == primary || s.distance(primary.Region, p.Region) > nearbyRTT {
			continue
		}
		if wait < slowLinkRTT {
			return 0, ""
		}
		return wait, fmt.Sprintf("for a replica, although %s is near the primary %s: check their load, their regions and the link between them with `perigee node ls`", c.Node, primary.ID)
	}
	lines := []string{
		fmt.Sprintf("because no replica is near the primary %s:", primary.ID),
		s.nearbyNodeRemedy(fn, primary), s.asyncRemedy(fn), readWaitAdvice(m, r), localReadsRemedy(fn),
	}
	return wait, strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n- ")
}

// writesInRequests is false for a function whose state only records the progress of its schedules.
func writesInRequests(m *perigee.Manifest) bool {
	return m.KeepsState() && (len(m.State)+len(m.SQL)+len(m.Blobs) > 0 || m.HasObjects() ||
		slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Queue != "" }))
}

// distance estimates the round trip between two regions. An unknown region is distant.
func (s *StateSurvey) distance(a, b perigee.Region) time.Duration {
	from, okFrom := s.View.Desired.Regions.Lookup(a)
	to, okTo := s.View.Desired.Regions.Lookup(b)
	if !okFrom || !okTo {
		return distantRTT
	}
	return from.Point.EstimateRTT(to.Point)
}

// nearbyNodeRemedy says where a new node would become a nearby replica under the function's rules. Another region is better
// than the primary's own, because the state then still survives the loss of a region.
func (s *StateSurvey) nearbyNodeRemedy(fn *perigee.Function, primary *perigee.Peer) string {
	claims, best, flags := primary.NodeClaims, primary.Region, ""
	claims.Labels = nil
	if _, ok := group.MayStore(s.View, fn.Name, claims); !ok {
		claims.Labels = primary.Labels
		for _, key := range slices.Sorted(maps.Keys(primary.Labels)) {
			flags += fmt.Sprintf(" --label %s=%s", key, primary.Labels[key])
		}
	}
	shortest := nearbyRTT
	for _, region := range s.View.Desired.Regions.All() {
		claims.Region = region.Code
		if rtt := s.distance(primary.Region, region.Code); region.Code != primary.Region && rtt < shortest {
			if _, ok := group.MayStore(s.View, fn.Name, claims); ok {
				best, shortest = region.Code, rtt
			}
		}
	}
	price := "one more machine"
	if best == primary.Region {
		price += fmt.Sprintf(", and losing all of %s then needs a manual failover", best)
		switch fn.Policy().Survive {
		case perigee.SurviveRegion:
			price += `; it also needs survive = "node"`
		case perigee.SurviveZone:
			flags += " --zone ANOTHER"
		}
	}
	return fmt.Sprintf("add a nearby node, as with `perigee token create --region %s%s`: that costs %s", best, flags, price)
}

func (s *StateSurvey) asyncRemedy(fn *perigee.Function) string {
	next, live := *fn, *fn.Live
	live.Manifest.Replication, next.Live = perigee.ReplicationAsync, &live
	if group.CheckKeepsCells(s.View, &next) != nil {
		return ""
	}
	remedy := "or set `replication = \"async\"`: failover becomes manual, and can lose the last writes"
	if fn.Live.Manifest.PlacesObjects() {
		remedy += "; all " + cellContents(s.View, fn.Name) + " stay at the primary"
	}
	return remedy
}

// readWaitAdvice says which reads wait for the same replica, and how to get a lease for them. It returns "" if none do.
func readWaitAdvice(m *perigee.Manifest, r *perigee.Replication) string {
	if r.Guarantee != perigee.GuaranteeMajority { // a sole voter asks nobody
		return ""
	}
	var lines []string
	if slices.ContainsFunc(ownStoreReads(m), func(reads string) bool { return cmp.Or(reads, m.Reads) != "local" }) {
		if remedy := leaseRemedy(m); remedy != "" {
			lines = append(lines, "a request that only reads can wait as long, because "+remedy)
		}
	}
	if m.HasObjects() {
		lines = append(lines, "a call to a Durable Object at the primary waits as long even if it only reads")
	}
	return strings.Join(lines, "\n- ")
}

// leaseRemedy returns why a function's requests read without a lease and what would change that, or "" if they have one.
func leaseRemedy(m *perigee.Manifest) string {
	switch {
	case m.Container != nil:
		return "a container cannot read under a lease"
	case manifest.SharesInstance(m):
		return "a single instance cannot read under a lease"
	case m.RunsOnV8() && manifest.AllowsTCP(m):
		return "a function on V8 with a `tcp://` rule cannot read under a lease"
	case manifest.ReadsUnderLease(m):
		return ""
	}
	return "it has no lease; to get one, remove `reads = \"strict\"`: a primary whose virtual machine was frozen can then serve stale reads for 1.3 s"
}

// localReadsRemedy returns "" if the manifest has made the choice, or if no read could happen beside a distant client.
func localReadsRemedy(fn *perigee.Function) string {
	m, policy := &fn.Live.Manifest, fn.Policy()
	if m.Reads != "" || m.Container != nil || manifest.SharesInstance(m) || len(policy.Prefer) > 0 || cmp.Or(policy.Near, perigee.NearClient) != perigee.NearClient {
		return ""
	}
	if !slices.Contains(ownStoreReads(m), "") {
		return ""
	}
	return "to speed up only the reads of distant clients, set `reads = \"local\"` and `reads_cookie = true`" +
		": reads can be 5 s old, so a logout can take effect late, and saving what was read can undo another user's change"
}

// ownStoreReads returns the reads key of each bucket, blob store and database that a function's own primary serves.
func ownStoreReads(m *perigee.Manifest) (reads []string) {
	for _, b := range m.State {
		if b.Function == "" && b.Store != perigee.StoreNATS {
			reads = append(reads, b.Reads)
		}
	}
	for _, b := range m.Blobs {
		if b.Function == "" && b.Store == "" {
			reads = append(reads, b.Reads)
		}
	}
	for _, d := range m.SQL {
		if d.Function == "" {
			reads = append(reads, d.Reads)
		}
	}
	return reads
}
