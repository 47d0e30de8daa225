package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// This file is the holder's side of a deploy.

// firstAnswer is how long a deploy waits for a function's first revision to answer: it goes live all the same.
const firstAnswer = 5 * time.Second

// eligible verifies a revision that another node brings and requires that this one may hold it,
// and has room for it.
func (d *Deployer) eligible(ctx context.Context, revision, pointer []byte) (*perigee.Function, error) {
	fn, err := d.candidate(ctx, revision, pointer)
	if err != nil {
		return nil, err
	}
	self := d.claims
	if rule, ok := placement.Allowed(fn.Policy(), self, d.gossip.View().Desired.Regions); !ok {
		return nil, fmt.Errorf("%s in %s may not hold %s: %s", self.ID, self.Region, fn.Name, rule)
	}
	if p := d.gossip.View().Observed.Nodes[self.ID]; p != nil && !p.Routable() {
		return nil, fmt.Errorf("%s is stopping", self.ID)
	}
	if err := d.rep.Room(fn.Live); err != nil {
		return nil, err
	}
	return fn, nil
}

// take stores, admits and loads a bundle that arrives, unless it is here already, and returns how the function
// answered this node; nil = it was not asked. The revision is expected from then on, so that a second holder can fetch
// it before the records are written.
//
// One that is live already moves here. It is not loaded before its new rules are recorded: until then
// nobody hands its secrets to a node that the old ones exclude.
func (d *Deployer) take(ctx context.Context, fn *perigee.Function, archive io.Reader) (answered *admin.DeployEvent, err error) {
	err = d.arrive(fn, func() error {
		if !d.store.Has(fn.Live.Bundle) {
			size := int64(fn.Live.Size)
			if err := d.store.Put(ctx, fn.Live.Bundle, size, io.LimitReader(archive, size)); err != nil {
				return fmt.Errorf("on %s: %w", d.self, stalled(err))
			}
		}
		to := perigee.Warm
		if live := d.gossip.View().Desired.Functions[fn.Name]; live != nil && live.Live.ID == fn.Live.ID {
			to = perigee.Held
		}
		if err := d.prepareState(ctx, fn); err != nil {
			return err
		}
		err := d.rep.Ensure(ctx, fn.Live, to, "")
		if err == nil && fn.Rollout != placement.RolloutAll { // by which any answer would do
			answered, err = d.answerOf(ctx, fn)
		}
		return err
	})
	return answered, err
}

// answerOf waits for how a revision that was loaded here answers this node, before anybody else may ask it. One that
// fails is not to be recorded: it would take the place of one that may be gone back to.
func (d *Deployer) answerOf(ctx context.Context, fn *perigee.Function) (*admin.DeployEvent, error) {
	most := Timeout // the function's own limit ends it sooner
	if d.gossip.View().Desired.Functions[fn.Name] == nil {
		most = firstAnswer
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	answer, bad, asked, err := d.rep.Answered(ctx, fn.Live.ID)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the probe on %s failed: %w: fix the function, set `health` in its manifest to a path "+
			"that it can serve, or deploy it anyway with --rollout all", d.self, err)
	case !asked:
		return nil, nil
	case answer == "":
		answer, bad = fmt.Sprintf("no response within %v", most), true
	}
	return &admin.DeployEvent{Step: admin.StepAnswered, Node: d.self, Revision: fn.Live.ID, Detail: answer, Failed: bad}, nil
}

// copyFrom fetches and admits a revision that another node has. It is not loaded: first it must pass
// on that node.
func (d *Deployer) copyFrom(ctx context.Context, fn *perigee.Function, from perigee.NodeID) error {
	return d.arrive(fn, func() error { return d.rep.Ensure(ctx, fn.Live, perigee.Held, from) })
}

// arrive announces a revision while bring brings it, and afterwards until its records come.
func (d *Deployer) arrive(fn *perigee.Function, bring func() error) error {
	defer d.rep.Use(fn.Live.Bundle)()
	if err := d.rep.Expect(fn); err != nil {
		return err
	}
	if err := bring(); err != nil {
		d.rep.Abandon(fn.Live.ID)
		return err
	}
	return d.rep.Expect(fn) // its time counts from here
}

// stalled says in plain words that a sender sent nothing for too long.
func stalled(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("upload stalled: %w", err)
	}
	return err
}
