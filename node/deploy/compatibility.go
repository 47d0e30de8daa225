package deploy

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/control"
)

// inspectTimeout is the time that one node has to read a stored bundle.
const inspectTimeout = 15 * time.Second

// Compatibility returns the release whose defaults a revision has, or "" if no node can tell. If that takes the bundle,
// a node that stores it inspects it, so the bundle stays within its residency.
func (d *Deployer) Compatibility(ctx context.Context, function string, id perigee.RevisionID) string {
	release := d.localCompatibility(function, id)
	for _, p := range d.gossip.View().Observed.ByID() {
		if release != "" {
			break
		}
		hasBundle := p.State == perigee.NodeAlive && p.Revisions[id] >= perigee.Held
		if p.ID == d.self || !hasBundle || !feature.Supports(p, feature.Compatibility) {
			continue
		}

		ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
		answer, err := control.Fetch(ctx, d.controlTransport(p.ID), "/bundles/"+url.PathEscape(function)+"/"+string(id)+"/compatibility")
		cancel()
		if err == nil {
			release = string(answer)
		}
	}
	return release
}

func (d *Deployer) serveCompatibility(w http.ResponseWriter, r *http.Request) {
	io.WriteString(w, d.localCompatibility(r.PathValue("function"), perigee.RevisionID(r.PathValue("revision"))))
}

func (d *Deployer) localCompatibility(function string, id perigee.RevisionID) string {
	rev, _, ok := d.gossip.RevisionByID(function, id)
	if !ok {
		return ""
	}
	release := bundle.CompatibilityOf(rev)
	if release != "" || !d.store.Has(rev.Bundle) {
		return release
	}
	b, err := d.store.Load(rev.Bundle)
	if err == nil {
		release, err = b.Compatibility()
	}
	if err != nil {
		d.log.Warn("cannot inspect a bundle for its release", "function", function, "revision", id, "err", err)
	}
	return release
}
