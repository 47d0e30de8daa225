package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// borrowedLocationLifetime is how long a gateway uses a location that it has from another node.
const borrowedLocationLifetime = 10 * time.Second

// locateMethod serves the gateways that pin or forbid keep from a function's state.
var locateMethod = peercall.Method[tenant.Target, edgeproxy.DatabaseLocation]{Route: "POST /database-location", MaxRequest: 1 << 10}

// databaseLocator tells the gateway where the databases of tenants are. It never remembers that one is absent, because it may
// be created with a jurisdiction at any time.
type databaseLocator struct {
	node     *Node
	borrowed *lru.Cache[tenant.Target, borrowedLocation]
}

type borrowedLocation struct {
	edgeproxy.DatabaseLocation
	at time.Time
}

func newDatabaseLocator(n *Node) *databaseLocator {
	borrowed, _ := lru.New[tenant.Target, borrowedLocation](tenant.CacheSize) // the size is positive
	return &databaseLocator{n, borrowed}
}

// locate implements edgeproxy.Config.LocateDatabase.
func (l *databaseLocator) locate(ctx context.Context, m *perigee.Manifest, database string) (edgeproxy.DatabaseLocation, error) {
	declaration, name, _ := strings.Cut(database, "/")
	target := tenant.Target{Set: tenant.Set{Function: m.Name, Database: manifest.StoredName(m.SQL, declaration)}, Name: name}
	v, self := l.node.View(), l.node.Claims()
	refusal := group.Allows(v, m.Name, self)
	if refusal == nil {
		return l.find(ctx, target)
	}

	if known, ok := l.borrowed.Get(target); ok && time.Since(known.at) < borrowedLocationLifetime {
		return known.DatabaseLocation, nil
	}
	primary := group.Main(m.Name).LatestPrimary(v)
	if primary == nil {
		return edgeproxy.DatabaseLocation{}, refusal
	}
	at, err := locateMethod.Send(ctx, l.node.meshLink.Control(primary.Node), target)
	if at != (edgeproxy.DatabaseLocation{}) {
		l.borrowed.Add(target, borrowedLocation{at, time.Now()})
	}
	return at, err
}

// serve implements locateMethod for the nodes that may see the function's requests.
func (l *databaseLocator) serve(ctx context.Context, from perigee.NodeClaims, target tenant.Target) (edgeproxy.DatabaseLocation, error) {
	d := l.node.View().Desired
	fn := d.Functions[target.Function]
	if fn == nil {
		return edgeproxy.DatabaseLocation{}, fmt.Errorf("there is no function %.80q", target.Function)
	}
	if rule, ok := placement.WithinResidency(fn.Policy().Residency, from, d.Regions); !ok {
		return edgeproxy.DatabaseLocation{}, fmt.Errorf("%s excludes %s", rule, from.ID)
	}
	return l.find(ctx, target)
}

func (l *databaseLocator) find(ctx context.Context, target tenant.Target) (at edgeproxy.DatabaseLocation, _ error) {
	place, err := l.node.sql.Catalog().Locate(group.WithRevision(ctx, group.Exempt), target)
	if e, ok := errors.AsType[*sqlapi.Error](err); ok && e.Reason == sqlapi.NotFound {
		return at, nil
	} else if err != nil {
		return at, err
	}

	v := l.node.View()
	at.Within = place.Ref.Jurisdiction().Group()
	if cell, ok := group.FindCell(v, place.Cell); ok && v.Observed.Nodes[cell.Leader] != nil {
		at.Region = v.Observed.Nodes[cell.Leader].Region
	}
	return at, nil
}
