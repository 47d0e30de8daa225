package workflow

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// shop is one node with the storage of the function shop, which runs no code.
type shop struct {
	*storagetest.Cluster
	t       *testing.T
	monitor *Monitor
}

func newShop(t *testing.T) *shop {
	s := &shop{Cluster: storagetest.New(t, perigee.Manifest{Name: "shop"}, "fra"), t: t}
	s.deploy(map[string]perigee.Workflow{"order": {}})
	state := s.Start("fra", func(groups *group.Service) func() {
		store := objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{Write: groups.Write}), Write: groups.Write})
		store.Register(groups, s.View)
		s.monitor = &Monitor{View: s.View, Groups: groups, Store: store}
		return store.Close
	})
	if err := state.Groups.Found(context.Background(), "shop"); err != nil {
		t.Fatal(err)
	}
	s.change("CREATE TABLE instances (id TEXT PRIMARY KEY, cursor TEXT, status TEXT, confirmed INTEGER, summary TEXT) WITHOUT ROWID")
	return s
}

func (s *shop) deploy(workflows map[string]perigee.Workflow) {
	m := perigee.Manifest{Name: "shop", Workflows: workflows, Objects: map[string]perigee.ObjectClass{"Cart": {}}}
	for name := range workflows {
		m.Objects[perigee.WorkflowClass(name)] = perigee.ObjectClass{}
	}
	s.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions = map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: m}}}
	})
}

// change runs a statement in the index.
func (s *shop) change(sql string) {
	poll.Until(s.t, "the index to be written", func() bool {
		g := s.monitor.Groups.ReplicaOf(s.View(), "shop")
		if g == nil {
			return false
		}
		index, err := s.monitor.Store.Open(g, refOf("shop", "order", IndexName, objectid.Anywhere), objectdb.Options{Name: IndexName})
		if err != nil {
			return false
		}
		defer index.Close()
		_, err = index.Exec(s.t.Context(), sqlapi.Statement{SQL: sql})
		index.Commit()
		return err == nil && index.Ticket().Wait(s.t.Context()) == nil
	})
}

func (s *shop) list(id, status string, ended time.Time) {
	summary := fmt.Sprintf(`{"id":%q,"status":%q,"ended":%q}`, id, status, ended.UTC().Format(summaryTime))
	s.change(fmt.Sprintf("REPLACE INTO instances VALUES ('%s', '%[1]s', '%s', 1, '%s')", id, status, summary))
}

func (s *shop) await(what string, holds func(Condition) bool) {
	s.t.Helper()
	poll.Until(s.t, what, func() bool {
		conditions := s.monitor.Conditions()
		return len(conditions) == 1 && holds(conditions[0])
	})
}

func TestFailuresOfLastHourAreCountedFromStoredIndex(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	now := time.Now()
	s.list("a", "errored", now.Add(-2*failurePeriod))
	s.list("b", "errored", now.Add(-time.Second))
	s.list("c", "errored", now.Add(-time.Minute))
	s.list("d", "complete", now)
	s.await("two failures", func(c Condition) bool { return c.Failures.Count == 2 && c.Failures.Latest.ID == "b" })

	s.list("b", "running", time.Time{})
	s.await("the restart", func(c Condition) bool { return c.Failures.Count == 1 && c.Failures.Latest.ID == "c" })

	s.list("c", "errored", time.Now().Add(time.Second-failurePeriod))
	s.await("the failure to age", func(c Condition) bool { return c.Failures.Count == 0 })
}

func TestRemovedWorkflowIsStrandedOnlyWithUnfinishedInstances(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.list("a", "waiting", time.Time{})
	s.await("the instance", func(c Condition) bool { return c.Unfinished() == 1 && !c.Stranded })

	s.deploy(nil)
	s.await("the stranded instance", func(c Condition) bool { return c.Stranded })

	s.list("a", "complete", time.Now())
	s.await("the finished instance", func(c Condition) bool { return !c.Stranded })
}
