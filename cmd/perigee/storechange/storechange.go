// Package storechange tells the user which data a function loses when another revision goes live.
package storechange

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

const (
	// retention is how long the nodes keep a store that is no longer declared.
	retention = 30 * 24 * time.Hour
	// defaultHistory is the nodes' default for perigee.Database.History.
	defaultHistory = perigee.Duration(30 * 24 * time.Hour)
	// askTimeout keeps an outage of the storage from delaying a rollback for long.
	askTimeout = 10 * time.Second
)

// Cluster is implemented by admin.Client.
type Cluster interface {
	State(ctx context.Context, function string) (admin.State, error)
	Queues(ctx context.Context, function string) ([]admin.QueueStatus, error)
}

// Loss says how soon a change deletes data.
type Loss int

// The values of Loss, from the mildest.
const (
	NoLoss    Loss = iota // data becomes unreachable at most
	LaterLoss             // a revision that declares the store again within the retention period gets everything back
	FinalLoss
)

// Warnings describes the data that is lost if next replaces live now. It asks the cluster only if the manifests differ in
// that way. A store whose size cannot be found out is assumed to have data.
func Warnings(ctx context.Context, c Cluster, live, next *perigee.Manifest, now time.Time) (warnings []string, worst Loss) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	deleted := "will be deleted on " + now.Add(retention).UTC().Format(time.DateOnly)
	if next.Environment.IsPreview() {
		deleted += ", or earlier with the preview"
	}
	if changes := compare(live, next, deleted); len(changes) > 0 {
		s, err := c.State(ctx, live.Name)
		_, primarySilent := s.Missing[s.Primaries[live.Name].Node]
		unknown := err != nil || primarySilent || s.Primaries[live.Name].Trouble != "" || s.NATS != ""
		for _, cell := range s.Cells {
			unknown = unknown || cell.Trouble != ""
		}
		for _, change := range changes {
			change.effect += change.renameAdvice(s)
			k, _ := Find(s, change.Kind.Listed, change.Stored)
			if k.HasData() || unknown {
				worst = max(worst, change.loss)
			}
			if k.HasData() {
				warnings = append(warnings, kv.Describe(k)+" "+change.effect)
			} else if unknown {
				warnings = append(warnings, fmt.Sprintf("%s of %s (size unknown) %s", change.table(), live.Name, change.effect))
			}
		}
	}

	queues := queueWarnings(ctx, c, live, next, deleted)
	if len(queues) > 0 && !hasQueues(next) {
		worst = max(worst, LaterLoss)
	}
	return append(warnings, queues...), worst
}

// Removal continues a sentence about removing a function with the fate of its data on the nodes, if it has any.
func Removal(m *perigee.Manifest, now time.Time) string {
	var tables, renames []string
	for _, s := range storesOf(m) {
		if s.External == "" {
			tables = append(tables, s.table())
		}
		if s.ID != "" && s.Stored != s.Name { // KeepRenamed cannot find the name without the function
			renames = append(renames, fmt.Sprintf(" with stored_as = %q under %s", s.Stored, s.table()))
		}
	}
	if hasQueues(m) {
		tables = append(tables, "its queues")
	}
	if len(tables) == 0 {
		return ""
	}
	fate := "will be deleted on " + now.Add(retention).UTC().Format(time.DateOnly) + ", unless you deploy it again" + strings.Join(renames, " and")
	if m.Environment.IsPreview() {
		fate = "is deleted with the preview"
	}
	return "; the data in " + strings.Join(tables, ", ") + " " + fate
}

// Find returns the entry of a store on its primary, or else on a replica. The sizes of a namespace are the sums over its cells.
func Find(s admin.State, kind, stored string) (found perigee.KeptStore, ok bool) {
	counted := map[uint16]bool{}
	for _, role := range []string{kv.KeptNATS, kv.KeptPrimary, kv.KeptRemoved, kv.KeptCopy} {
		for _, k := range s.All() {
			switch {
			case k.Kind != kind || k.Bucket != stored || k.Role != role || counted[k.Cell]:
				continue
			case ok:
				found.Keys += k.Keys
				found.Bytes += k.Bytes
			default:
				found, ok = k, true
			}
			counted[k.Cell] = true
		}
	}
	return found, ok
}

// store is a store that a manifest owns.
type store struct{ manifest.Store }

func (s store) table() string {
	if name, _ := perigee.WorkflowOfClass(s.Name); s.isWorkflow() {
		return "[workflows." + name + "]"
	}
	return "[" + s.Key() + "]"
}

func (s store) isWorkflow() bool {
	_, ok := perigee.WorkflowOfClass(s.Name)
	return ok && s.Kind == manifest.Objects
}

// sameData ignores the service of a blob store, because a deploy must follow `perigee blob move`.
func (s store) sameData(other store) bool {
	return s.Kind == other.Kind && s.Stored == other.Stored && (s.Kind == manifest.Blob || s.External == other.External)
}

func storesOf(m *perigee.Manifest) (list []store) {
	for _, s := range manifest.OwnStores(m) {
		list = append(list, store{s})
	}
	slices.SortFunc(list, func(a, b store) int { return cmp.Compare(a.table(), b.table()) })
	return list
}

// change is what happens to a store.
type change struct {
	store
	effect string  // continues a sentence about the store
	added  []store // the new stores that may be meant as its new name
	loss   Loss
}

func compare(live, next *perigee.Manifest, deleted string) (changes []change) {
	before, after := storesOf(live), storesOf(next)
	for _, s := range before {
		if slices.ContainsFunc(after, s.sameData) {
			if effect := lowerLimit(s, live, next); effect != "" {
				changes = append(changes, change{store: s, effect: effect, loss: FinalLoss})
			}
			continue
		}
		fate := deleted
		if s.External != "" {
			fate = "its data stays in " + s.External
		} else if s.isWorkflow() {
			fate = "its unfinished instances wait until a revision has it again"
		} else if s.Kind == manifest.Objects && !slices.Contains(manifest.DeletedNamespaces(next), s.Stored) {
			fate = "its objects would be unreachable, but not deleted"
		}
		c := change{store: s, effect: "is not used by this revision, and " + fate}
		if fate == deleted {
			c.loss = LaterLoss
		}
		for _, other := range after {
			if other.Kind == s.Kind && s.Kind != manifest.Objects && other.External == s.External && !slices.ContainsFunc(before, other.sameData) {
				c.added = append(c.added, other)
			}
		}
		changes = append(changes, c)
	}
	return changes
}

// renameAdvice leaves out the stores that get their own data back, as in a rollback, because stored_as would drop that.
func (c change) renameAdvice(s admin.State) string {
	var tables []string
	for _, other := range c.added {
		if k, _ := Find(s, other.Kind.Listed, other.Stored); !k.HasData() {
			tables = append(tables, other.table())
		}
	}
	if len(tables) == 0 {
		return ""
	}
	return fmt.Sprintf("; to rename it with its data, set stored_as = %q under %s in perigee.toml", c.Stored, strings.Join(tables, " or "))
}

// lowerLimit describes a change of settings that deletes some of a store's data, or returns "".
func lowerLimit(s store, live, next *perigee.Manifest) string {
	switch s.Kind {
	case manifest.Bucket:
		was, is := live.State[s.Name], manifest.ByStoredName(next.State)[s.Stored]
		if is.TTL != 0 && (was.TTL == 0 || is.TTL < was.TTL) {
			return fmt.Sprintf("gets a shorter ttl, so the rollout deletes its values that are older than %v", is.TTL)
		}
		if is.History < was.History {
			return fmt.Sprintf("gets a shorter history, so each key keeps only %s", display.Plural(is.History, "earlier value"))
		}
	case manifest.SQL:
		was, is := live.SQL[s.Name], manifest.ByStoredName(next.SQL)[s.Stored]
		return lowerHistory(was.History, is.History, was.HistorySize, is.HistorySize)
	case manifest.Objects:
		class, _ := manifest.ClassOf(next, s.Stored)
		was, is := live.Objects[s.Name], next.Objects[class]
		if is.HistorySize == 0 && was.HistorySize == perigee.UnlimitedHistory {
			return "gets a default history_size, so the rollout deletes any earlier versions beyond it: set that key to keep more"
		}
		return lowerHistory(was.History, is.History, was.OwnHistorySize(), is.OwnHistorySize())
	}
	return ""
}

func lowerHistory(oldAge, newAge perigee.Duration, oldSize, newSize perigee.Bytes) string {
	// The default size depends on the data, so a change from or to it may lower the limit.
	maybeSmaller := newSize < oldSize || (oldSize == 0 && newSize != 0)
	if maybeSmaller || cmp.Or(newAge, defaultHistory) < cmp.Or(oldAge, defaultHistory) {
		return "gets other limits for its history, so the rollout deletes any earlier versions beyond them, except for undo points"
	}
	return ""
}

func hasQueues(m *perigee.Manifest) bool {
	return slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Line() != "" })
}

// queueWarnings describes the queues with messages that lose their triggers.
func queueWarnings(ctx context.Context, c Cluster, live, next *perigee.Manifest, deleted string) (warnings []string) {
	dropped := map[string]bool{}
	for i, name := range live.QueueNames() {
		continues := func(t perigee.Trigger) bool { return t.UniqueQueueName() == live.On[i].UniqueQueueName() }
		if name != "" && !slices.ContainsFunc(next.On, continues) {
			dropped[name] = true
		}
	}
	if len(dropped) == 0 {
		return nil
	}
	fate := deleted
	if hasQueues(next) { // all queues share one bucket
		fate = "keeps its messages until a trigger takes them"
	}
	list, err := c.Queues(ctx, live.Name)
	for _, name := range slices.Sorted(maps.Keys(dropped)) {
		var q admin.QueueStatus
		if i := slices.IndexFunc(list, func(q admin.QueueStatus) bool { return q.Queue == name }); i >= 0 {
			q = list[i]
		}
		size := display.Plural(q.Waiting+q.Dead, "message")
		if err != nil || q.Trouble != "" {
			size = "size unknown"
		} else if q.Waiting+q.Dead == 0 {
			continue
		}
		warnings = append(warnings, fmt.Sprintf("queue %s of %s (%s) is not used by this revision, and %s", name, live.Name, size, fate))
	}
	return warnings
}
