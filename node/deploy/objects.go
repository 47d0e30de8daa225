package deploy

import (
	"context"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
)

const objectsPerPage = 1000

// checkObjects returns an error if making next live would lose Durable Objects, move them out of their jurisdiction, or
// bind a class that it may not use. The classes of a preview or a development cluster change freely.
func (d *Deployer) checkObjects(ctx context.Context, v *perigee.View, next *perigee.Function) error {
	if d.disposable {
		return nil
	}
	if err := group.CheckKeepsCells(v, next); err != nil {
		return err
	}
	m, live := &next.Live.Manifest, v.Desired.Functions[next.Name]
	if live != nil && !m.Environment.IsPreview() {
		if err := objectaccess.CheckKeepsObjects(&live.Live.Manifest, m); err != nil {
			return err
		}
		if err := checkWorkflowJurisdictions(&live.Live.Manifest, m); err != nil {
			return err
		}
	}
	if _, _, recorded := d.gossip.RevisionByID(next.Name, next.Live.ID); !recorded {
		if err := objectaccess.CheckNewRevision(v, m); err != nil {
			return err
		}
	}
	if feature.AnyPredates(v, feature.Cells) {
		return d.checkListedObjects(ctx, v, live, next)
	}
	return d.state.CheckKeepsJurisdictions(ctx, next)
}

// checkWorkflowJurisdictions rejects a change that would hide instances, because the jurisdiction is part of their objects' IDs.
func checkWorkflowJurisdictions(live, next *perigee.Manifest) error {
	for name, w := range next.Workflows {
		before, existed := live.Workflows[name]
		isOwn := before.Function == "" && w.Function == ""
		if existed && isOwn && before.Jurisdiction != w.Jurisdiction {
			return fmt.Errorf("the jurisdiction of the Workflow %s cannot change from %q to %q: add a Workflow with another name, and let the instances of this one finish", name, before.Jurisdiction, w.Jurisdiction)
		}
	}
	return nil
}

// checkListedObjects stands in for state.Service.CheckKeepsJurisdictions, whose question an earlier release cannot answer.
func (d *Deployer) checkListedObjects(ctx context.Context, v *perigee.View, live, next *perigee.Function) error {
	if live == nil || len(live.Live.Manifest.Objects) == 0 || len(v.Desired.Homes[next.Name]) == 0 {
		return nil
	}
	for _, j := range group.UnconfinedJurisdictions(v, next.Policy()) {
		if !objectaccess.ResidesIn(live.Policy(), j.Group(), v.Desired.Regions) {
			continue
		}
		switch object, err := d.findObjectIn(ctx, next.Name, j); {
		case err != nil:
			return fmt.Errorf("the placement leaves %s, so check that no Durable Object has the jurisdiction %q: %w", j.Group(), j, err)
		case object != "":
			return fmt.Errorf("the Durable Object %s has the jurisdiction %q: keep placement.residency within %s, or delete all such objects first", object, j, j.Group())
		}
	}
	return nil
}

// findObjectIn describes one of a function's stored objects with a jurisdiction, or returns "". It may read all their IDs.
func (d *Deployer) findObjectIn(ctx context.Context, function string, j objectid.Jurisdiction) (string, error) {
	namespaces, err := d.objects.Namespaces(ctx, function)
	if err != nil {
		return "", err
	}
	for _, namespace := range namespaces {
		for after, more := "", true; more; more = after != "" {
			page, err := d.objects.List(ctx, function, namespace.Name, after, objectsPerPage)
			if err != nil {
				return "", err
			}
			for _, o := range page.Objects {
				if id, err := objectid.Parse(namespace.Name, o.ID); err == nil && id.Jurisdiction() == j {
					return o.ID + " of " + namespace.Name, nil
				}
			}
			after = page.Next
		}
	}
	return "", nil
}
