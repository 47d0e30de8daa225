package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// ObjectRevision returns the revision and the class with which this node runs the Durable Objects of a namespace. That is
// the revision that a rollout gives the node, unless only the live one has the class. It is never the candidate of a split.
func (l *Local) ObjectRevision(function, namespace string) (_ *perigee.Revision, class string, _ error) {
	r := l.replicator
	view := r.cfg.Gossip.View()
	fn := view.Desired.Functions[function]
	if fn == nil {
		return nil, "", fmt.Errorf("there is no function %s", function)
	}
	for _, f := range []*perigee.Function{r.cfg.Rollouts.On(view, fn, r.cfg.Self().ID), fn} {
		if f == nil {
			continue
		}
		if class, ok := manifest.ClassOf(&f.Live.Manifest, namespace); ok {
			return f.Live, class, nil
		}
	}
	return nil, "", fmt.Errorf("the live revision of %s has no Durable Object class with the namespace %q: deploy one that has, without a traffic split", function, namespace)
}

// RunObject runs one instance of a Durable Object, like runtime.Runtime.RunObject. It loads the revision and keeps it loaded,
// and records the usage before it passes it to the lease.
func (l *Local) RunObject(ctx context.Context, rev *perigee.Revision, o *mailbox.Object) error {
	r, m := l.replicator, &rev.Manifest
	key := usage.Key{
		Function: m.Name,
		Revision: rev.ID,
		Region:   r.cfg.Self().Region,
		Caller:   "fn:" + m.Name,
		Account:  m.Account,
	}
	if err := recordInstance(l.usage, l.budgets, key, mailbox.Usage{}); err != nil {
		return &mailbox.Reset{Code: websocket.CloseOverloaded, Reason: err.Error()}
	}
	defer r.leases.keepLoaded(rev.ID)()
	h, err := r.loadForObject(ctx, rev, o)
	if err != nil {
		return &mailbox.Reset{Code: websocket.CloseRestart, Reason: fmt.Sprintf("%s cannot load the code of the Durable Object: %v", r.cfg.Self().ID, err)}
	}
	h.recordRequest(time.Now())
	observe := o.Lease.Record
	o.Lease.Record = func(u mailbox.Usage) error {
		return errors.Join(recordInstance(l.usage, l.budgets, key, u), observe(u))
	}
	o.Lease.Release = func() {}
	err = r.wasm.RunObject(ctx, rev.ID, o)
	if errors.Is(err, runtime.ErrNotLoaded) { // its code was evicted from the cache
		r.markUnloaded(h)
		return &mailbox.Reset{Code: websocket.CloseRestart, Reason: err.Error()}
	}
	if guest, ok := errors.AsType[*runtime.GuestError](err); ok {
		l.usage.Add(key, &usage.Counts{Errors: 1}, time.Now())
		if o.Within == "" {
			l.onGuestError(m.Name, rev.ID, o.Mailbox.LastRequestID(), guest)
		} else if l.ObjectCrashed != nil {
			l.ObjectCrashed(o.Within, m.Name, rev.ID, o.Mailbox.LastRequestID(), guest)
		}
	}
	return err
}

func (r *Replicator) loadForObject(ctx context.Context, rev *perigee.Revision, o *mailbox.Object) (*localRevision, error) {
	if h := r.lookup(rev.ID); h != nil && h.replicaState >= perigee.Warm {
		return h, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(o.Lease.Context, cancel)()
	if err := r.loadOnDemand(ctx, rev); err != nil {
		return nil, err
	}
	if h := r.lookup(rev.ID); h != nil {
		return h, nil
	}
	return nil, runtime.ErrNotLoaded
}

// keepLoaded makes isLeased report a revision until release is called.
func (t *residentLeases) keepLoaded(id perigee.RevisionID) (release func()) {
	return countUntilReleased(&t.mu, t.objects, id)
}
