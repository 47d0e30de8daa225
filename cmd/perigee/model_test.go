package main

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

var (
	modelSequences = flag.Int("sequences", 30, "number of random release sequences")
	modelRounds    = flag.Int("rounds", 4, "steps of each release sequence, not counting restarts and garbage collection")
)

// sequencesPerCluster is how many sequences run side by side, each as a function of its own.
const sequencesPerCluster = 20

// Seeded random sequences of commands run on real nodes. After every step, a function that has had a good revision must
// serve one, and the command's exit status must agree with what serves. The exceptions are those of releaseModel.excuse.
// Even then, `perigee promote` must bring back the last good revision.
//
// SEED selects the commands. The nodes' timing is not reproducible, so a failure prints the sequence's whole log.
func TestRandomReleaseSequencesKeepGoodRevisionServing(t *testing.T) {
	need.Long(t)
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(homeEnvVar, t.TempDir())
	counts, codeDir := &modelCounts{byName: map[string]int{}}, t.TempDir()
	t.Cleanup(func() { t.Logf("SEED=%d: %v", seed, counts.byName) })
	gcPercent := debug.SetGCPercent(400)
	t.Cleanup(func() { debug.SetGCPercent(gcPercent) })
	size := min(sequencesPerCluster, (*modelSequences+1)/2)
	for i := 0; i*size < *modelSequences; i++ {
		nodes := []int{3, 1, 1}[i%3]
		t.Run(fmt.Sprintf("cluster%d-nodes%d", i, nodes), func(t *testing.T) {
			t.Parallel()
			runSequences(newCommandCluster(t, nodes, codeDir), rand.New(rand.NewPCG(seed, uint64(i))), min(size, *modelSequences-i*size), counts)
		})
	}
}

type modelCounts struct {
	mu     sync.Mutex
	byName map[string]int
}

func (c *modelCounts) add(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byName[name]++
}

// runSequences advances n sequences in rounds. Restarts and garbage collection happen between rounds, and affect them all.
func runSequences(c *commandCluster, rng *rand.Rand, n int, counts *modelCounts) {
	var models []*releaseModel
	for i := range n {
		m := &releaseModel{c: c, counts: counts, name: fmt.Sprint("f", i), rng: rand.New(rand.NewPCG(rng.Uint64(), 0))}
		m.pinned = m.rng.IntN(3) == 0
		models = append(models, m)
		counts.add("sequences")
	}
	each := func(spread time.Duration, step func(*releaseModel) error) {
		var wg sync.WaitGroup
		for _, m := range models {
			wg.Go(func() {
				counts.add("steps")
				if err := step(m); err != nil {
					m.failed = true
					c.t.Errorf("%s: %v\n%s", m.name, err, strings.Join(m.log, "\n"))
				}
			})
			time.Sleep(spread) // a burst would starve the clients
		}
		wg.Wait()
		models = slices.DeleteFunc(models, func(m *releaseModel) bool { return m.failed })
	}
	for round := range *modelRounds {
		each(50*time.Millisecond, (*releaseModel).step)
		if round < *modelRounds-1 && (round == 0 || rng.IntN(4) > 0) {
			continue
		}
		bundles := map[perigee.Digest]bool{}
		for _, m := range models {
			for _, rev := range m.revisions {
				bundles[rev.bundle] = true
			}
		}
		what, err := c.disturb(rng, bundles)
		if err != nil {
			c.t.Fatalf("%s: %v", what, err)
		}
		each(0, func(m *releaseModel) error {
			counts.add(strings.Fields(what)[0])
			m.logf("%s", what)
			return m.withTraffic(func() error { return m.expect(m.serving) })
		})
	}
}

// releaseModel is what the test knows about one function.
type releaseModel struct {
	c      *commandCluster
	counts *modelCounts
	rng    *rand.Rand
	name   string
	pinned bool // it has only one replica
	failed bool

	wasStarved bool

	revisions []*modelRevision // indexed by their variable REV
	serving   *modelRevision   // a good revision between steps; nil if the function does not exist
	candidate *modelRevision   // the candidate of a running split
	secret    string           // the value of KEY; "" if it has none

	mu       sync.Mutex // guards the fields below
	log      []string
	requests int
	lastSent time.Time // when the clients last got responses from all gateways; zero if there is no traffic
	starved  bool      // the clients paused for a large part of a canary
}

type revisionKind string

const (
	goodRevision    revisionKind = "good"
	badRevision     revisionKind = "bad"      // passes its probe, and fails the clients' requests
	crashedRevision revisionKind = "crashing" // fails its probe
)

type modelRevision struct {
	number      int
	kind        revisionKind
	needsSecret bool
	excused     bool
	id          perigee.RevisionID // set once the cluster has listed it
	bundle      perigee.Digest
}

func (r *modelRevision) String() string {
	if r == nil {
		return "none"
	}
	return fmt.Sprintf("r%d (%s %s)", r.number, r.kind, r.id)
}

// excuse allows a bad revision to serve. Either the user skipped its canary, or the canary may have had no requests.
func (m *releaseModel) excuse(revisions ...*modelRevision) {
	for _, rev := range revisions {
		rev.excused = true
	}
}

func (m *releaseModel) logf(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.log = append(m.log, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

// newRevision writes a project and returns its directory. A file makes each bundle unique, while modules are shared so
// that they are compiled once.
func (m *releaseModel) newRevision(kind revisionKind, needsSecret bool) (*modelRevision, string) {
	rev := &modelRevision{number: len(m.revisions), kind: kind, needsSecret: needsSecret}
	m.revisions = append(m.revisions, rev)
	dir := filepath.Join(m.c.dir, "projects", m.name, strconv.Itoa(rev.number))
	manifest := fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\nfiles = \"public\"\nenv = { REV = \"%d\" }\n", m.name, rev.number)
	if needsSecret {
		manifest += "secrets = [\"KEY\"]\n"
	}
	if m.pinned {
		manifest += "[placement]\npin = [\"fra\"]\n"
	}
	write(m.c.t, filepath.Join(dir, "perigee.toml"), manifest)
	write(m.c.t, filepath.Join(dir, "f.wasm"), string(environmentGuest(map[revisionKind]int{goodRevision: 99, badRevision: 1}[kind])))
	write(m.c.t, filepath.Join(dir, "public", "unique.txt"), dir)
	m.logf("new %v, needs the secret: %v", rev, needsSecret)
	return rev, dir
}

// request sends one client request through each gateway. It returns an error unless each is answered by one of the
// given revisions, with the current secret.
func (m *releaseModel) request(from ...*modelRevision) (err error) {
	for _, member := range m.c.Members() {
		m.mu.Lock()
		m.requests++
		user := strconv.Itoa(m.requests)
		m.mu.Unlock()
		status, body := m.c.get(member, m.name, "/cart", user)
		env := strings.Split(body, "\x00")
		if status != http.StatusOK || !slices.ContainsFunc(from, func(rev *modelRevision) bool {
			return rev != nil && slices.Contains(env, fmt.Sprint("REV=", rev.number)) && (!rev.needsSecret || slices.Contains(env, "KEY="+m.secret))
		}) {
			err = fmt.Errorf("%s responded with %d %.300q, want a response of %v", member.ID(), status, body, from)
		}
	}
	return err
}

// withTraffic runs f while clients send requests.
func (m *releaseModel) withTraffic(f func() error) error {
	m.markTraffic(time.Now())
	defer m.markTraffic(time.Time{})
	done := make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(done)
	wg.Go(func() {
		for {
			_ = m.request() // failures are expected until a canary has a result
			m.markTraffic(time.Now())
			select {
			case <-done:
				return
			case <-time.After(2 * modelPoll):
			}
		}
	})
	return f()
}

func (m *releaseModel) markTraffic(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.starved = m.starved || (!m.lastSent.IsZero() && time.Since(m.lastSent) > modelCanary*2/3)
	m.lastSent = now
}

// excuseIfStarved excuses all revisions if this machine was too busy to keep up the traffic.
func (m *releaseModel) excuseIfStarved() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.starved || (!m.lastSent.IsZero() && time.Since(m.lastSent) > modelCanary*2/3) {
		m.starved = false
		m.excuse(m.revisions...)
		if !m.wasStarved {
			m.counts.add("sequences with a pause in their traffic")
		}
		m.wasStarved = true
	}
}

// observe returns the revision that serves according to the cluster. It fails while a rollout or a split is undecided.
func (m *releaseModel) observe() (serving *modelRevision, s *admin.FunctionStatus, err error) {
	if s, _, err = m.c.status.Function(m.c.t.Context(), m.name); err != nil {
		return nil, nil, err
	}
	known := func(rev *perigee.Revision) *modelRevision {
		n, _ := strconv.Atoi(rev.Manifest.Env["REV"])
		m.revisions[n].id, m.revisions[n].bundle = rev.ID, rev.Bundle
		return m.revisions[n]
	}
	serving, m.candidate = known(s.Live), nil
	for _, rev := range s.Kept {
		if kept := known(rev); s.Rollout != nil && s.Rollout.Before == rev.ID {
			serving = kept
		}
	}
	if err := m.checkHead(s.Head); err != nil {
		return nil, s, err
	}
	if r := s.Rollout; r != nil && r.Stage != placement.StageStopped {
		// A bad revision that skipped the canary on most nodes stays live there, even if it fails on the others.
		if serving = known(s.Live); len(r.Failed) == 0 || serving.kind == goodRevision {
			return nil, s, fmt.Errorf("the rollout is undecided: %s: %+v", r.Text(), s.Replicas)
		}
	}
	if split := s.SplitStatus; split != nil && split.State != placement.SplitRolledBack {
		if m.candidate = known(s.Split.Candidate); !split.Running() || (m.candidate.kind != goodRevision && split.Percent > 0) {
			return nil, s, fmt.Errorf("the split is undecided: %s", split.Text())
		}
	}
	return serving, s, nil
}

// expect waits until the cluster has settled, and checks that one of the allowed revisions serves on every gateway.
func (m *releaseModel) expect(allowed ...*modelRevision) error {
	if allowed[0] == nil && len(allowed) == 1 {
		return m.c.eventually(m.checkRemoved)
	}
	var serving *modelRevision
	err := m.c.eventually(func() error {
		rev, s, err := m.observe()
		if serving = rev; err != nil {
			return err
		}
		if m.excuseIfStarved(); rev.kind != goodRevision && rev.excused {
			return nil
		}
		if rev.kind != goodRevision || !slices.Contains(allowed, rev) {
			return fmt.Errorf("%v serves, want a good one of %v; rollout: %s", rev, allowed, s.Rollout.Text())
		}
		return m.request(rev, m.candidate)
	})
	m.logf("%v serves", serving)
	if err != nil || serving.kind == goodRevision {
		m.serving = serving
		return err
	}
	return m.recoverLastGood()
}

func (m *releaseModel) checkRemoved() error {
	for _, member := range m.c.Members() {
		if status, _ := m.c.get(member, m.name, "/cart", ""); status != http.StatusNotFound {
			return fmt.Errorf("%s responded with %d for a removed function", member.ID(), status)
		}
	}
	return nil
}
