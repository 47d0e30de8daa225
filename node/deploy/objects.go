package deploy

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
)

// checkObjects returns an error if making next live would lose Durable Objects, or bind a class that it may not use. The
// objects of a preview or a development cluster are disposable, and its classes change freely.
func (d *Deployer) checkObjects(v *perigee.View, next *perigee.Function) error {
	if d.disposable {
		return nil
	}
	m := &next.Live.Manifest
	if live := v.Desired.Functions[next.Name]; live != nil && !m.Environment.IsPreview() {
		if err := objectaccess.CheckKeepsObjects(&live.Live.Manifest, m); err != nil {
			return err
		}
	}
	if _, _, recorded := d.gossip.RevisionByID(next.Name, next.Live.ID); recorded {
		return nil
	}
	return objectaccess.CheckNewRevision(v, m)
}
