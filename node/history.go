package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/history"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// initHistory must run before gossip loads its records.
func (n *Node) initHistory(mux *http.ServeMux) {
	n.history = history.New(n.dataDirLease, n.cfg.Dir.Path(history.FileName), n.log)
	mux.HandleFunc("GET /history", n.history.ServeEntries)
	mux.HandleFunc("GET /history/days", n.history.ServeDays)
}

func (n *Node) runHistory(ctx context.Context) error { return n.history.Run(ctx, n.historyPeer) }

// historyPeer returns the running node that follows this one in the order of names. The nodes thus form a ring, in which
// every entry reaches every node, and each node needs only one connection.
func (n *Node) historyPeer() http.RoundTripper {
	peers := slices.DeleteFunc(n.gossip.Members(), func(m gossip.Member) bool {
		return m.ID == n.ID() || m.State != perigee.NodeAlive || !feature.Supports(m.Peer, feature.History)
	})
	if len(peers) == 0 {
		return nil
	}
	next := slices.IndexFunc(peers, func(m gossip.Member) bool { return m.ID > n.ID() })
	return n.meshLink.Control(peers[max(next, 0)].ID)
}

// recordFailedReleases adds what nodes have decided by themselves to the history.
func (n *Node) recordFailedReleases(v *perigee.View) {
	n.recordFailedRollouts(v)
	n.recordSplitRollbacks(v)
}

// recordFailedRollouts adds the stopped rollouts to the history. It does not use the cached rollouts, which may lag behind
// the last View before the next deploy.
func (n *Node) recordFailedRollouts(v *perigee.View) {
	failed := map[perigee.RevisionID]bool{}
	for _, p := range v.Observed.Nodes {
		for id, trial := range p.Trials {
			if trial == perigee.TrialFailed {
				failed[id] = true
			}
		}
	}
	if len(failed) == 0 {
		return
	}
	rollouts := sync.OnceValue(func() *placement.Rollouts { return placement.NewRollouts(v) })
	for _, fn := range v.Desired.Functions {
		if !failed[fn.Live.ID] {
			continue
		}
		if r := rollouts().Of(fn, n.plans.At(v).Plan(fn), ""); r != nil && r.Stage == placement.StageStopped {
			n.history.Add(admin.Change{
				ID:   digest.Sum(fmt.Appendf(nil, "failed rollout\x00%s\x00%s\x00%d", fn.Name, r.Live, fn.Live.Created.UnixNano())),
				Time: time.Now().UTC(), Action: admin.ActionRolloutFailed, Function: fn.Name, Revision: r.Before, Target: string(r.Live),
				Detail: history.Printable(strings.TrimPrefix(r.Text(), "stopped: ")),
			})
		}
	}
}

// recordSplitRollbacks adds the automatic rollbacks of traffic splits to the history. They have no signed record, so
// each node derives the same ID from the candidate's record.
func (n *Node) recordSplitRollbacks(v *perigee.View) {
	for _, fn := range v.Desired.Functions {
		split := n.rollouts.SplitOf(v, fn)
		if split == nil || split.State != placement.SplitRolledBack {
			continue
		}
		at := time.Now().UTC()
		if latest := split.RolledBackAt.Add(time.Second); !split.RolledBackAt.IsZero() && latest.Before(at) {
			at = latest // RolledBackAt is rounded down, and would sort before the changes of the same second
		}
		n.history.Add(admin.Change{
			ID: digest.Sum(append([]byte("split rollback\x00"), fn.Split.Record[:]...)), Time: at,
			Action: admin.ActionRollback, Function: fn.Name, Revision: split.Live,
			Detail: history.Printable(fmt.Sprintf("candidate %s failed: %s", split.Candidate, split.Reason)),
		})
	}
}

// serveHistory handles GET /v1/history.
func (n *Node) serveHistory(r *http.Request) (any, error) {
	q, err := parseHistoryQuery(r.URL.Query())
	if err != nil {
		return nil, &gossip.RefusedError{Rule: gossip.RuleShape, Text: err.Error()}
	}
	caller := gossip.Person{Role: record.TokenOperator} // the admin socket allows everything
	if pub, remote := peerlink.AdminKeyFrom(r.Context()); remote {
		var known bool
		if caller, known = n.gossip.Person(record.KeyIDOf(pub)); !known {
			return nil, unknownKeyError(record.KeyIDOf(pub))
		}
	}
	mayRead := func(function string) bool {
		return caller.Role == record.TokenOperator || function != "" && caller.Scope.AllowsFunction(function)
	}
	if q.Function != "" && !mayRead(q.Function) {
		return nil, &gossip.RefusedError{Rule: gossip.RuleScope, Text: fmt.Sprintf("this key may not deploy %q, so it may not see its history: ask an operator for a wider token", q.Function)}
	}
	names := map[perigee.KeyID]string{}
	nameOf := func(key perigee.KeyID) string {
		if _, ok := names[key]; !ok {
			names[key] = n.gossip.KeyName(key)
		}
		return names[key]
	}
	n.recordExpiredPreviews(n.View())
	n.recordFailedReleases(n.View())
	h := n.history.Query(q, func(c *admin.Change) bool {
		return (mayRead(c.Function) || c.Key == caller.Key) && (q.Key == "" || q.Key == string(c.Key) || q.Key == nameOf(c.Key))
	})
	for i, c := range h.Changes {
		if h.Changes[i].KeyName = nameOf(c.Key); c.Function == "" {
			h.Changes[i].TargetName = nameOf(perigee.KeyID(c.Target))
		}
	}
	return h, nil
}

func parseHistoryQuery(v url.Values) (q admin.HistoryQuery, err error) {
	q.Function, q.Key = v.Get("function"), v.Get("key")
	if q.Limit, err = strconv.Atoi(cmp.Or(v.Get("limit"), "0")); err != nil || q.Limit < 0 {
		return q, fmt.Errorf("invalid limit %.40q: use 0 or a positive number", v.Get("limit"))
	}
	for name, t := range map[string]*time.Time{"since": &q.Since, "until": &q.Until} {
		if text := v.Get(name); text != "" {
			if *t, err = time.Parse(time.RFC3339, text); err != nil {
				return q, fmt.Errorf("invalid %s %.40q: use RFC 3339 format", name, text)
			}
		}
	}
	return q, nil
}
