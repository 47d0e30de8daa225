package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// Cluster is a running cluster into which an operator restores. All functions but Uploading are required.
type Cluster struct {
	Admin *admin.UserClient
	// Via connects to a node for the rest of the restore.
	Via func(context.Context, perigee.NodeID) (*admin.UserClient, error)
	// MissingSecrets returns the secrets that a manifest needs and that have no value.
	MissingSecrets func(context.Context, *admin.UserClient, *perigee.Manifest) ([]string, error)
	// AwaitServing returns an error unless a revision serves soon.
	AwaitServing func(p *admin.UserClient, function string, id perigee.RevisionID) error

	Confirm  func(effect string) error // precedes the first change, which an error cancels
	Warn     func(format string, args ...any)
	Progress func(format string, args ...any)
	Output   func([]byte) // receives the output of migrations and release commands

	MayPublish bool // a function that was private when it was removed may return as a public one

	Uploading func(admin.DeployEvent) // receives the other events of a deploy
}

// Select returns the newest source that may hold a function. If that one is incomplete, an older one must not silently take its
// place. Select refuses a chosen time that a continuous backup has not reached.
func (c *Cluster) Select(ctx context.Context, sources []*Source, function string, withCells bool) (*Source, error) {
	err := fmt.Errorf("%s has no function %s as of %s: choose a time at which it was deployed", sources[0].Path, function, sources[0].Moment())
	for _, s := range sources {
		fn := s.Backup.Desired().Functions[function]
		if fn == nil {
			continue
		}
		if !s.Backup.MayHold(fn) && !s.Backup.HasState(function) {
			err = fmt.Errorf("the hard rules of %s keep it out of %s: use a backup from a place that they allow", function, s.Path)
			continue
		}
		if err := s.CheckMachine(function); err != nil {
			return nil, err
		}
		return s, c.checkCoverage(ctx, s, function, withCells)
	}
	return nil, err
}

func (c *Cluster) checkCoverage(ctx context.Context, s *Source, function string, withCells bool) error {
	if s.Offsite == nil || !s.Backup.Disabled.IsZero() { // the latter has its own warning
		return nil
	}
	status, err := c.Admin.BackupStatus(ctx)
	if err != nil {
		return err
	}
	err = s.CheckCoverage(ctx, function, withCells, status)
	if err != nil && s.at.IsZero() {
		c.Warn("%v", err)
		return nil
	}
	return err
}

// Moment names the time of the Source.
func (s *Source) Moment() string {
	switch {
	case s.Offsite == nil:
		return s.CreatedAt.Format(time.RFC3339)
	case s.at.IsZero():
		return "the newest backup"
	}
	return s.at.Format(time.RFC3339Nano)
}

func (c *Cluster) checkSecrets(ctx context.Context, m *perigee.Manifest) error {
	missing, err := c.MissingSecrets(ctx, c.Admin, m)
	if err != nil || len(missing) == 0 {
		return err
	}
	return fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", strings.Join(missing, ", "), m.Name, missing[0])
}

// FuturePrimary chooses a node that may store the state of a manifest's function within a jurisdiction. It prefers the
// present primary, and then the connected node.
func FuturePrimary(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, j objectid.Jurisdiction) (perigee.NodeID, error) {
	s, err := p.State(ctx, m.Name)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return "", err
	}
	nodes, errNodes := p.Nodes(ctx)
	catalogue, errRegions := p.Regions(ctx)
	if err := errors.Join(errNodes, errRegions); err != nil {
		return "", err
	}

	// The plan only ranks the nodes. There is none for a stored manifest that the rules for new ones refuse.
	plan, _ := p.Plan(ctx, m)

	allowed, regions := placement.Allowed, perigee.NewRegions(catalogue)
	if m.RunsAtPrimary() {
		allowed = placement.AllowedForAllCallers
	}
	nodes = slices.DeleteFunc(nodes, func(n admin.NodeStatus) bool {
		_, ok := allowed(&m.Placement, n.NodeClaims, regions)
		isWorking := n.State == perigee.NodeAlive && feature.Base.InLevel(n.Manifests)
		return !ok || !isWorking || (j != objectid.Anywhere && !slices.Contains(regions.Groups(n.Region), j.Group()))
	})
	if len(nodes) == 0 && j != objectid.Anywhere {
		return "", fmt.Errorf("no running node may store the objects of %s with the jurisdiction %q: see `perigee node ls`", m.Name, j)
	}
	if len(nodes) == 0 {
		return "", fmt.Errorf("no running node may store the state of %s: see `perigee node ls`", m.Name)
	}
	rank := func(n admin.NodeStatus) int {
		planned := slices.Contains(plan.Replicas, n.ID)
		return slices.Index([]bool{n.ID == s.Primaries[m.Name].Node, planned && n.Self, planned, true}, true)
	}
	return slices.MinFunc(nodes, func(a, b admin.NodeStatus) int { return rank(a) - rank(b) }).ID, nil
}
