// Package tenant names, places and finds the databases of a declaration with many = true. It runs no statements of guests, which
// is the job of package sqldb.
//
// A tenant's database is stored as a Durable Object is, in the namespace perigee.TenantNamespace. So cells place, move, replicate
// and back it up. No instance runs for it, and the leader of its cell keeps nothing while it is idle.
//
// The catalog maps names to the IDs of those objects. It is a table in the ordinary database that has the declaration's stored
// name, in cell 0. Each creation of a name chooses a random ID, and a database must have pages to be served. So a node with
// an outdated cache can neither read nor revive a database that was erased. The catalog has the names of all jurisdictions.
//
// A caller passes an attempt to Service.Route, which tries the cached cell and follows redirects. The leader calls Service.Admit
// before it opens the file, and Service.Explain after a failure.
//
// Operations on a whole database travel to the leader of its cell as POST /tenant/CELL/OPERATION. The package's goroutines end
// with the creation of a cell, the check of a cached location or a failed creation, or the job that cleans a catalog up.
package tenant

import (
	"cmp"
	"context"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// CacheSize is how many tenants a node remembers. Each takes about 350 bytes.
const CacheSize = 30_000

// Config holds the dependencies of a Service. All are required.
type Config struct {
	View     func() *perigee.View
	Groups   *group.Service
	Objects  *objectdb.Service
	Locality *locality.Service
	// Query runs statements in a catalog, atomically.
	Query func(context.Context, Set, []sqlapi.Statement) *sqlapi.Response
}

// Service is one node's part in finding the databases of all tenants. Its methods are safe for concurrent use, and work on any
// node that may handle the function's state. Their errors are *sqlapi.Error, unless the cluster is at fault.
type Service struct {
	cfg    Config
	kind   *group.Kind
	places *lru.Cache[placeKey, Place]
	clean  sync.Map // the catalogState of each Set whose catalog this node has led

	searched sync.Map // by group.Key: the lineages with which a cell has no strays
}

// Set identifies the tenants of one declaration.
type Set struct {
	Function string
	Database string // the stored name of the declaration
}

// Target names the database of one tenant.
type Target struct {
	Set
	Name         string
	Jurisdiction string // Route fails unless the database has it; "" = any

	known *Place // spares Route the catalog
}

// At returns the target for a database that a cell stores. It is for one caller at a time.
func (set Set) At(p Place) Target { return Target{Set: set, Name: p.Name, known: &p} }

// String returns the name that users know, such as tenants/acme.
func (t Target) String() string { return t.Database + "/" + t.Name }

// Place describes a tenant's database, and where it was last seen.
type Place struct {
	sqlapi.Tenant
	Ref  objectdb.Ref // the object that stores it
	Cell group.Key

	state   string
	lineage uint64    // of the catalog that has the row
	checked time.Time // when Locate last asked for it
}

type placeKey struct {
	Set
	name string
}

func (t Target) key() placeKey { return placeKey{t.Set, t.Name} }

// Address tells the leader of a cell which database a call is for.
type Address struct {
	Cell      uint16 `json:"cell,omitempty"`
	Namespace string `json:"namespace"`
	ID        string `json:"id"`
	// Creates is the tenant's name while its database is being created. Only then may the file be empty.
	Creates string `json:"creates,omitempty"`
}

// Address returns the Address for a call to the place.
func (p Place) Address() *Address {
	a := &Address{Cell: p.Cell.Cell, Namespace: p.Ref.Namespace, ID: objectid.ID(p.Ref.ID).String()}
	if p.state == stateCreating {
		a.Creates = p.Name
	}
	return a
}

// New returns a Service, and registers it with the groups. It starts nothing.
func New(c Config) *Service {
	s := &Service{cfg: c}
	s.places, _ = lru.New[placeKey, Place](CacheSize) // the size is positive
	s.kind = &group.Kind{
		PeerPath:    "/tenant",
		ProcessPath: "/tenant",
		InCells:     true,
		Decode:      s.receive,
		Serve:       s.serve,
		Upkeep:      s.upkeep,
		Expire:      s.expire,
	}
	c.Groups.Register(s.kind)
	return s
}

// expire implements group.Kind.Expire. It forgets the upkeep of removed functions, such as previews.
func (s *Service) expire(time.Time) {
	functions := s.cfg.View().Desired.Functions
	for set := range s.clean.Range {
		if functions[set.(Set).Function] == nil {
			s.clean.Delete(set)
		}
	}
	for key := range s.searched.Range {
		if functions[key.(group.Key).Function] == nil {
			s.searched.Delete(key)
		}
	}
}

// upkeep implements group.Kind.Upkeep.
func (s *Service) upkeep(v *perigee.View, g *replica.Group, now time.Time) time.Time {
	return cmp.Or(s.startAdopting(v, g, now), s.startCleanUp(v, g, now)) // the first one has the shorter pause
}
