package group

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Each replica erases a deleted tenant by itself (storage/replica/erase.go). This file finds out how far they are. It asks
// about all of a function's tenants at once, so it needs no record of the erased ones.

const (
	erasurePoll = 250 * time.Millisecond
	// erasureWait covers the release of a moved database's old copy, a sweep and the erasure itself.
	erasureWait       = 15 * time.Second
	erasureAskTimeout = 3 * time.Second
)

// nodeErasure is one node's progress with a function.
type nodeErasure struct {
	Copies []copyErasure `json:"copies"`
	Unused []unusedCopy  `json:"unused"`

	err error // why the node has not answered
}

// copyErasure is the progress of a replica or a read replica.
type copyErasure struct {
	Group   string `json:"group"`
	Applied uint64 `json:"applied"`
	Erased  uint64 `json:"erased"`  // see replica.Group.Erased
	Remains bool   `json:"remains"` // see store.Tx.HasTenantRemains
}

// unusedCopy is a set-aside or damaged copy. Nothing changes it, so nothing erases from it.
type unusedCopy struct {
	Group   string `json:"group"`
	ID      string `json:"id"`
	Damaged bool   `json:"damaged"`
}

// AwaitErasure waits briefly until the tenants that a function has erased are gone from all disks. It describes each place
// that may still have one, with the remedy. Unless j is Anywhere, it considers only the tenants of that jurisdiction.
func (s *Service) AwaitErasure(ctx context.Context, function string, j objectid.Jurisdiction) []string {
	survey := erasureSurvey{jurisdiction: j, deleted: map[string]uint64{}}
	for deadline := time.Now().Add(erasureWait); ; {
		running, stuck := survey.judge(s.askAboutErasure(ctx, function, j))
		if len(running) == 0 || time.Now().After(deadline) || !backoff.Sleep(ctx, erasurePoll) {
			return append(stuck, running...)
		}
	}
}

func (s *Service) askAboutErasure(ctx context.Context, function string, j objectid.Jurisdiction) map[perigee.NodeID]nodeErasure {
	ctx, cancel := context.WithTimeout(ctx, erasureAskTimeout)
	defer cancel()

	v := s.cfg.View()
	answers := map[perigee.NodeID]nodeErasure{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for id, p := range v.Observed.Nodes {
		outside := j != objectid.Anywhere && !slices.Contains(v.Desired.Regions.Groups(p.Region), j.Group())
		if outside || v.Desired.Revoked[id] {
			continue
		}
		asking.Go(func() {
			var answer nodeErasure
			answer.err = s.erasureOf(ctx, id, function, &answer)
			mu.Lock()
			defer mu.Unlock()
			answers[id] = answer
		})
	}
	asking.Wait()
	return answers
}

func (s *Service) erasureOf(ctx context.Context, node perigee.NodeID, function string, answer *nodeErasure) error {
	if node == s.cfg.Self.ID {
		return s.localErasure(function, answer)
	}
	body, err := s.AskPeer(ctx, node, "/state/erasure/"+function)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

func (s *Service) serveErasure(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	var answer nodeErasure
	if err := s.localErasure(r.PathValue("function"), &answer); err != nil {
		return nil, err
	}
	return RespondJSON(r, answer)
}

func (s *Service) localErasure(function string, answer *nodeErasure) error {
	st, err := s.OpenExisting()
	if st == nil {
		return err
	}
	isSelected := func(name string) bool { return KeyNamed(name).Function == function }
	if err := st.Replicas.EnsureAllOpen(isSelected); err != nil {
		return err
	}

	for _, g := range st.Replicas.Groups() {
		if isSelected(g.Name()) && g.Status().HasData {
			answer.add(g.Name(), g, g.Erased())
		}
	}
	if r, ok := s.ReadReplicas(function)[function].Copy.(*replica.ReadReplica); ok {
		if _, applied := r.Progress(); applied > 0 {
			answer.add(function, r, applied) // it erases before it advances
		}
	}

	unused, err := st.Replicas.Unused()
	for _, stored := range unused {
		if isSelected(stored.Name) {
			answer.Unused = append(answer.Unused, unusedCopy{stored.Name, AsideID(stored), stored.Damaged})
		}
	}
	return err
}

func (n *nodeErasure) add(name string, db localCopy, erased uint64) {
	c := copyErasure{Group: name, Erased: erased}
	err := db.View(func(tx *store.Tx) error { c.Remains = tx.HasTenantRemains(); return nil })
	c.Remains = c.Remains || err != nil
	_, c.Applied = db.Progress() // after the read, so that it covers the deletion of the last rows
	n.Copies = append(n.Copies, c)
}

// erasureSurvey follows an erasure over several rounds of answers.
type erasureSurvey struct {
	jurisdiction objectid.Jurisdiction
	// deleted has, for each group, an index by which its rows were gone. It is set once, so later erasures prolong no wait.
	deleted map[string]uint64
}

// judge describes the places that will finish by themselves, and those that wait for an operator.
func (e *erasureSurvey) judge(answers map[perigee.NodeID]nodeErasure) (running, stuck []string) {
	e.noteDeletions(answers)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		answer := answers[node]
		if answer.err != nil {
			stuck = append(stuck, fmt.Sprintf("node %s does not answer: start it, and it erases its copies; if it is gone for good, erase its disk", node))
			continue
		}

		for _, c := range answer.Copies {
			switch index, known := e.deleted[c.Group]; {
			case !e.concerns(c.Group):
			case c.Remains && !known:
				running = append(running, fmt.Sprintf("%s is still deleting rows of %s, or keeps the old copy of a moved database until all replicas and backups have the move", node, c.Group))
			case !known || c.Erased < index:
				running = append(running, fmt.Sprintf("%s has yet to erase its files of %s, which it does once other replicas and backups no longer need them", node, c.Group))
			}
		}

		for _, c := range answer.Unused {
			switch {
			case !e.concerns(c.Group):
			case c.Damaged:
				stuck = append(stuck, fmt.Sprintf("%s has a damaged copy of %s: delete it from the directory buckets/damaged there", node, c.Group))
			default:
				stuck = append(stuck, fmt.Sprintf("%s has a set-aside copy of %s: delete it with `perigee state discard %[2]s %[1]s/%[3]s`", node, c.Group, c.ID))
			}
		}
	}
	return running, stuck
}

// noteDeletions judges each group by its most advanced copy.
func (e *erasureSurvey) noteDeletions(answers map[perigee.NodeID]nodeErasure) {
	latest := map[string]copyErasure{}
	for _, answer := range answers {
		for _, c := range answer.Copies {
			if c.Applied > latest[c.Group].Applied {
				latest[c.Group] = c
			}
		}
	}
	for name, c := range latest {
		if _, known := e.deleted[name]; !known && !c.Remains {
			e.deleted[name] = c.Applied
		}
	}
}

// concerns includes cell 0, which stores the tenants of a jurisdiction in which the whole function resides.
func (e *erasureSurvey) concerns(name string) bool {
	key := KeyNamed(name)
	return e.jurisdiction == objectid.Anywhere || key.Cell == 0 || key.Jurisdiction() == e.jurisdiction
}
