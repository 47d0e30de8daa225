package main

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// checkKeyScope fails if the signing key may not deploy a function. The nodes enforce the scope, but only when they
// receive a revision. That happens after the build, and not at all if the function is unchanged.
func checkKeyScope(ctx context.Context, p *admin.UserClient, m *perigee.Manifest) error {
	keys, err := p.Tokens(ctx)
	if err != nil {
		return err
	}
	id := record.KeyIDOf(p.Key.Public().(ed25519.PublicKey))
	for _, k := range keys {
		switch {
		case k.Redeemed != string(id) || k.Kind != record.TokenDeploy:
		case k.Scope.PlacementOnly:
			return fmt.Errorf("nothing was changed: key %s may change where functions run (`perigee placement set`), and nothing else: ask an operator for a wider token", id)
		case !k.Scope.AllowsFunction(m.Name):
			return fmt.Errorf("nothing was changed: key %s may deploy only functions matching %s, not %q; ask an operator for a wider token",
				id, strings.Join(k.Scope.Functions, ", "), m.Name)
		case m.NeedsSandbox() && !k.Scope.Containers:
			return fmt.Errorf("nothing was changed: key %s may not deploy containers or functions on V8: ask an operator for a token created with --containers", id)
		}
	}
	return nil
}

// containerNodes describes the nodes that a plan does not exclude, which decide the architectures of an image.
func containerNodes(ctx context.Context, p *admin.UserClient, verdicts []placement.Verdict) (list []perigee.ContainerSupport, err error) {
	nodes, err := p.Nodes(ctx)
	for _, n := range nodes {
		excluded := slices.ContainsFunc(verdicts, func(v placement.Verdict) bool {
			return v.Node == n.ID && (v.Reason == placement.ReasonNotAllowed || v.Reason == placement.ReasonRevoked)
		})
		if n.Containers.Arch != "" && !excluded {
			list = append(list, n.Containers)
		}
	}
	return list, err
}

// moveRoutesToDefaultHost prepares a copy that is deployed with --name. If another function already serves one of the copy's routes,
// all routes move to the copy's default host, so that a staging copy receives no production traffic.
func moveRoutesToDefaultHost(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, path string, stderr io.Writer) error {
	if original, err := loadProject(path, project.Options{}); len(m.Routes) == 0 || (err == nil && original.Name == m.Name) {
		return nil
	}
	status, err := p.Status(ctx)
	if err != nil {
		return err
	}
	functions, err := p.Functions(ctx)
	if err != nil {
		return err
	}
	wanted := m.FullRoutes(status.Domain)
	owner := slices.IndexFunc(functions, func(fn admin.FunctionStatus) bool {
		return fn.Name != m.Name && slices.ContainsFunc(fn.Routes(status.Domain), func(r perigee.Route) bool { return slices.Contains(wanted, r) })
	})
	if owner < 0 {
		return nil
	}
	m.Routes = bundle.RoutesOnDefaultHost(m.Routes)
	fmt.Fprintf(stderr, "note: function %s serves the manifest's routes, so %s uses the host %s.%s\n", functions[owner].Name, m.Name, m.Name, status.Domain)
	return nil
}
