package adminapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker/commands"
	"github.com/perigee-edge/perigee/placement"
)

// These limit how long unreachable nodes delay a deploy.
const (
	maxSecretReaders  = 3
	secretReadTimeout = 3 * time.Second
)

// serveMissingRules compares the URLs in a function's secrets with the outbound rules of a manifest. The caller may deploy
// the function, so its code could read those secrets anyway.
func (api *Deploys) serveMissingRules(r *http.Request) (any, error) {
	m, err := api.readManifestFor(r)
	if err != nil {
		return nil, err
	}

	var failures error
	for _, node := range api.secretReaders(m) {
		missing, err := api.missingRulesOn(r.Context(), node, m)
		if err == nil {
			return missing, nil
		}
		failures = errors.Join(failures, fmt.Errorf("%s: %w", node, err))
	}
	return struct{}{}, failures
}

// readManifestFor reads a manifest for the function in the path. Its names select the secrets, also those of all previews,
// so they must be the ones that a deploy would accept.
func (api *Deploys) readManifestFor(r *http.Request) (*perigee.Manifest, error) {
	m, err := readManifest(r)
	if err != nil {
		return nil, err
	}
	if function := r.PathValue("function"); m.Name != function {
		return nil, fmt.Errorf("the manifest is for %.80q, not for %.80q", m.Name, function)
	}
	return m, deploy.CheckManifest(m, api.View().Desired.Regions)
}

// secretReaders returns some nodes that can answer, beginning with this one.
func (api *Deploys) secretReaders(m *perigee.Manifest) (nodes []perigee.NodeID) {
	v := api.View()
	if mayDecrypt(v.Desired, m, api.Claims()) {
		nodes = append(nodes, api.ID())
	}
	for _, p := range v.Observed.ByID() {
		if p.State == perigee.NodeAlive && mayDecrypt(v.Desired, m, p.NodeClaims) && !slices.Contains(nodes, p.ID) {
			nodes = append(nodes, p.ID)
		}
	}
	return nodes[:min(len(nodes), maxSecretReaders)]
}

// mayDecrypt applies the hard rules that are in force, and before the first deploy those of the manifest.
func mayDecrypt(d *perigee.Desired, m *perigee.Manifest, node perigee.NodeClaims) bool {
	policy := &m.Placement
	if fn := d.Functions[m.Name]; fn != nil {
		policy = fn.Policy()
	}
	_, ok := placement.Allowed(policy, node, d.Regions)
	return ok
}

func (api *Deploys) missingRulesOn(ctx context.Context, node perigee.NodeID, m *perigee.Manifest) (map[string][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, secretReadTimeout)
	defer cancel()
	if node == api.ID() {
		return api.missingRulesHere(ctx, m, api.Claims())
	}

	method := peercall.Method[*perigee.Manifest, map[string][]string]{Route: "POST /secret-rules/" + m.Name}
	return method.Send(ctx, api.Control(node), m)
}

// serveNodeMissingRules answers missingRulesOn.
func (api *Deploys) serveNodeMissingRules(w http.ResponseWriter, r *http.Request) {
	var missing map[string][]string
	m, err := api.readManifestFor(r)
	if err == nil {
		asker, _ := peercall.PeerOf(r) // MembersOnly has checked it
		missing, err = api.missingRulesHere(r.Context(), m, asker)
	}
	peercall.Respond(w, missing, err)
}

// missingRulesHere tells a node outside the residency only which secrets lack a rule.
func (api *Deploys) missingRulesHere(ctx context.Context, m *perigee.Manifest, asker perigee.NodeClaims) (map[string][]string, error) {
	d := api.View().Desired
	if !mayDecrypt(d, m, api.Claims()) {
		return nil, fmt.Errorf("the node may not run %s", m.Name)
	}
	values, err := api.Replicator.SecretValues(ctx, m)
	if err != nil {
		return nil, err
	}

	missing := manifest.MissingDatabaseRules(m, values)
	if !commands.MayRead(d, m.Name, asker)(m.Placement.Residency) {
		for name := range missing {
			missing[name] = []string{}
		}
	}
	return missing, nil
}
