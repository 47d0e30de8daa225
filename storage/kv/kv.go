// Package kv stores the buckets, queues and trigger records of functions. A guest reaches a bucket at
// http://BUCKET.state.internal/KEY from any node. Go code uses a Bucket.
//
// This package gives bucket requests their meaning, and dumps and restores buckets. It stores them in the function's
// replica group (package storage/group), which routes each request to the primary and handles failover.
//
// The Service has no goroutines of its own. Its background work runs as jobs of the groups.
package kv

import (
	"log/slog"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
)

// Config holds the settings of a Service. It shares all others with the groups.
type Config struct {
	NATS NATS

	// Observe is called after each bucket request of a guest. It may be nil.
	Observe func(write bool, status int, elapsed time.Duration)
}

// Service is one node's part in the buckets of all functions. Its methods are safe for concurrent use.
type Service struct {
	groups      *group.Service
	cfg         group.Config // that of groups
	log         *slog.Logger
	natsConfig  NATS
	nats        *nats.Remote
	observe     func(write bool, status int, elapsed time.Duration) // may be nil
	listings    keyListingCache
	kind        *group.Kind
	unconverted unconvertedData
	holder      Holder

	appliedLimits sync.Map // the limitSource of each function at its last write

	setAsideMu    sync.Mutex                     // guards asides
	setAsideCache map[string][]perigee.KeptStore // buckets of the databases that were set aside, by directory
}

// New returns a Service, and registers buckets with the groups. It starts nothing.
func New(groups *group.Service, c Config) *Service {
	s := &Service{
		groups:     groups,
		cfg:        groups.Config(),
		log:        groups.Config().Logger,
		natsConfig: c.NATS,
		nats:       nats.NewRemote(c.NATS.RemoteConfig),
		observe:    c.Observe,
	}
	s.kind = s.newKind()
	s.kind.Routes = s.peerRoutes()
	s.unconverted = s.newLegacyReader()
	s.kind.Legacy = s.unconverted
	groups.Register(s.kind)
	return s
}

// Close ends the connection to NATS. The groups must be closed first.
func (s *Service) Close() { s.nats.Close() }
