package trigger

import (
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

// FunctionTriggers decides which triggers of a function are in effect during and after a rollout, and
// since when. It does no I/O.

// Trigger is a trigger together with the parts of its manifest that determine how it is delivered.
// It is comparable.
type Trigger struct {
	perigee.Trigger
	QueueName   string // the queue that holds its messages; "" for a schedule
	routePrefix string // the route prefix that the function sees in front of Path
}

// FromManifest returns the triggers of a manifest.
func FromManifest(m *perigee.Manifest) []Trigger {
	prefix := ""
	if len(m.Routes) > 0 && !m.Routes[0].StripPrefix {
		prefix = strings.TrimSuffix(m.Routes[0].Path, "/")
	}
	out := make([]Trigger, len(m.On))
	for i, name := range m.QueueNames() {
		out[i] = Trigger{m.On[i], name, prefix}
	}
	return out
}

// SameEventSource reports whether two triggers fire on the same schedule, queue or event. Schedules and webhooks must
// also have the same path.
func (t Trigger) SameEventSource(o Trigger) bool {
	if t.Cron != "" {
		return slices.Equal(strings.Fields(t.Cron), strings.Fields(o.Cron)) && t.Zone == o.Zone && t.Where() == o.Where()
	}
	return t.Queue == o.Queue && t.State == o.State && t.Prefix == o.Prefix && t.Event == o.Event &&
		t.Webhook == o.Webhook && (t.Webhook == "" || t.Where() == o.Where())
}

// HandledBy reports whether a revision expects the trigger's requests at the same path and in the same format.
func (t Trigger) HandledBy(m *perigee.Manifest) bool {
	return slices.ContainsFunc(FromManifest(m), func(o Trigger) bool {
		return t.SameEventSource(o) && t.Where() == o.Where() && t.routePrefix == o.routePrefix && (t.Batch > 0) == (o.Batch > 0)
	})
}

// FunctionTriggers describes the triggers of one function in one View. The zero Set has no triggers.
type FunctionTriggers struct {
	// ServingRevision is the revision whose triggers apply: the live one once it has passed its canary, and the
	// previous one until then or after the rollout has failed.
	ServingRevision *perigee.Revision

	canaryRevision *perigee.Revision // the newly deployed revision during its canary run; otherwise nil
	view           *perigee.View
	fn             *perigee.Function
}

// ForFunction returns the triggers of a function, which may be nil. If rollout is nil, the live revision serves.
func ForFunction(v *perigee.View, fn *perigee.Function, rollout func(*perigee.View, *perigee.Function) *placement.Rollout) FunctionTriggers {
	if fn == nil {
		return FunctionTriggers{}
	}
	s := FunctionTriggers{ServingRevision: fn.Live, view: v, fn: fn}
	if rollout == nil {
		return s
	}
	r := rollout(v, fn)
	if r == nil || (r.Stage != placement.StageOne && r.Stage != placement.StageStopped) {
		return s
	}
	i := slices.IndexFunc(fn.Kept, func(rev *perigee.Revision) bool { return rev.ID == r.Before })
	if i < 0 {
		return s
	}
	s.ServingRevision = fn.Kept[i]
	// A rollout waits indefinitely for a canary node that died during its canary run, but triggers must not stay paused.
	p := v.Observed.Nodes[r.Canary]
	if stalled := p != nil && p.State == perigee.NodeDead && p.Canaries[r.Live] == perigee.Trying; r.Stage == placement.StageOne && !stalled {
		s.canaryRevision = fn.Live
	}
	return s
}

// Active returns the triggers that fire now. A trigger that the canary adds, changes or removes is paused
// until the canary run is decided, because the canary may be the only running instance. The triggers of a
// revision that needs a later release never fire, nor does a schedule with a Pause. A trigger whose queue has a Pause
// stays active, because it still adds messages.
func (s FunctionTriggers) Active() []Trigger {
	if s.ServingRevision == nil || s.ServingRevision.Manifest.FeatureLevel > feature.Level {
		return nil
	}
	return slices.DeleteFunc(FromManifest(&s.ServingRevision.Manifest), func(t Trigger) bool {
		awaitsCanary := s.canaryRevision != nil && !t.HandledBy(&s.canaryRevision.Manifest)
		return awaitsCanary || (t.Cron != "" && s.Pause(t) != nil)
	})
}

// Declared returns the function's triggers, including those that are paused during a canary run. Messages may be queued
// for all of them.
func (s FunctionTriggers) Declared() []Trigger {
	if s.ServingRevision == nil {
		return nil
	}
	list := FromManifest(&s.ServingRevision.Manifest)
	if s.canaryRevision != nil {
		for _, t := range FromManifest(&s.canaryRevision.Manifest) {
			if !slices.Contains(list, t) {
				list = append(list, t)
			}
		}
	}
	return list
}

// DeployedSince returns the time from which the trigger has been deployed without interruption. If added is true,
// the deployment before that time did not have the trigger, so nothing earlier may fire. Otherwise the
// trigger may be older than the known history.
func (s FunctionTriggers) DeployedSince(t Trigger) (since time.Time, added bool) {
	if s.ServingRevision == nil {
		return time.Now(), false
	}
	since, found := s.ServingRevision.Created, false
	for _, d := range s.fn.Timeline {
		switch {
		case d.Revision != nil && d.Revision.ID != s.ServingRevision.ID && s.failedCanary(d.Revision.ID): // its triggers never applied
		case d.Revision != nil && slices.ContainsFunc(FromManifest(&d.Revision.Manifest), t.SameEventSource):
			since, found = d.At, true
		case found:
			return since, true
		}
	}
	return since, false
}

// failedCanary reports whether a revision failed its canary run on some node.
func (s FunctionTriggers) failedCanary(id perigee.RevisionID) bool {
	for _, p := range s.view.Observed.Nodes {
		if p.Canaries[id] == perigee.CanaryFailed {
			return true
		}
	}
	return false
}

// LastTriggerForQueue returns the most recent trigger that used a queue name, and its manifest. The manifest is nil if
// the known history has no such trigger.
func LastTriggerForQueue(fn *perigee.Function, queue string) (*perigee.Manifest, Trigger) {
	var revisions []*perigee.Revision
	for _, d := range fn.Timeline {
		if d.Revision != nil {
			revisions = append(revisions, d.Revision)
		}
	}
	for _, rev := range append(revisions, fn.Kept...) {
		for _, t := range FromManifest(&rev.Manifest) {
			if t.QueueName == queue {
				return &rev.Manifest, t
			}
		}
	}
	return nil, Trigger{}
}
