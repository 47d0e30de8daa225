package blob

import (
	"cmp"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

// DefaultSize limits an embedded store whose manifest sets no size.
const DefaultSize = 5 * perigee.GiB

// SizeLimit returns the number of bytes that a store may have on the nodes.
func SizeLimit(declared perigee.BlobStore) int64 { return int64(cmp.Or(declared.Size, DefaultSize)) }

// Config holds the dependencies of a Service.
type Config struct {
	Groups *group.Service
	Self   perigee.NodeClaims
	View   func() *perigee.View
	Full   func() error // returns an error while the disk is too full for new data; optional

	S3      map[string]S3Config // by name
	TempDir string              // directory for the copies of uploads to S3; default os.TempDir()
	// EmbedAll keeps the stores on the nodes whose manifests select a service. It is for development.
	EmbedAll bool
	// Lease is how long a node uses an S3 location without asking the primary again. All nodes must agree. Default 15 s.
	Lease time.Duration

	// Observe is called when the response to a guest's request begins. It is optional.
	Observe func(write bool, status int, elapsed time.Duration)
	Logger  *slog.Logger // default slog.Default()
}

// Service is one node's part in the blob stores of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg      Config
	log      *slog.Logger
	kind     *group.Kind
	services map[string]*s3Service // by location

	sending, proposing limiter
	budget             *semaphore.Weighted // see nodeWindowBytes
	places             sync.Map            // by storeID: its *place
	notices            sync.Map            // by function: the warnings of its last upkeep on this node
	signingKeys        sync.Map            // by storeID: its leasedKey
	downloads          sync.Map            // by running *download: its objectVersion
	signedFailures     rate.Sometimes      // limits the log lines that clients can cause
}

type storeID struct{ function, name string }

// New returns a Service, and registers it with Config.Groups.
func New(c Config) *Service {
	c.Lease = cmp.Or(c.Lease, 15*time.Second)
	s := &Service{
		cfg:            c,
		log:            cmp.Or(c.Logger, slog.Default()),
		services:       map[string]*s3Service{},
		sending:        limiter{least: 2 * chunksInFlight},
		proposing:      limiter{least: chunksInFlight},
		budget:         semaphore.NewWeighted(nodeWindowBytes),
		signedFailures: rate.Sometimes{Interval: 10 * time.Second},
	}
	spools := newSpoolSpace(c.TempDir, func(size int64) bool {
		isFull := c.Full != nil && c.Full() != nil
		return !isFull && !c.Groups.NeedsSpaceAtOnce(size)
	})
	for name, config := range c.S3 {
		s.services[s3Scheme+name] = newS3Service(name, config, spools)
	}
	s.kind = &group.Kind{
		PeerPath:    "/blobs",
		ProcessPath: "/blobs",
		Forward:     func(to, from *http.Request) { to.Header[group.HeaderRequestID] = from.Header[group.HeaderRequestID] },
		Decode:      s.receive,
		Serve:       s.servePrimary,
		ServeStale:  serveCopy,
		Upkeep:      s.startUpkeep,
		Expire:      s.tick,
		Warnings:    s.warnings,
		Routes: map[string]group.PeerHandler{
			"POST /blob-locations/{function}":       s.serveLocations,
			"GET /blob-downloads/{function}/{name}": c.Groups.FromAllowedNode(s.serveDownloads),
			"POST /blob-chunks/{function}/{name}":   c.Groups.FromAllowedNode(s.serveChunkStream),
		},
	}
	c.Groups.Register(s.kind)
	return s
}

// Open returns a function's store. m is the manifest of the guest that uses it, which may not be live yet. Without one, the
// store must be declared by the live revision or exist already.
func (s *Service) Open(function, name string, m *perigee.Manifest) Store {
	return s.open(function, name, m)
}

// OpenDeclared returns the store behind the entry [blob.NAME] of a guest's manifest, which may be that of another function.
func (s *Service) OpenDeclared(m *perigee.Manifest, name string) (Store, error) {
	return s.openForGuest(m, name)
}

// Observer returns Config.Observe, for requests in other protocols.
func (s *Service) Observer() func(write bool, status int, elapsed time.Duration) {
	return s.cfg.Observe
}

func (s *Service) open(function, name string, m *perigee.Manifest) *located {
	fn := s.cfg.View().Desired.Functions[function]
	if m != nil {
		name = manifest.StoredName(m.Blobs, name)
	} else if fn != nil {
		name = manifest.StoredName(fn.Live.Manifest.Blobs, name)
	}
	l := &located{Service: s, storeID: storeID{function, name}}
	if m != nil {
		l.declaration, l.declared = s.storesOwnedBy(m)[name]
		l.policy = &m.Placement
	}
	if fn != nil {
		if live, ok := s.storesOwnedBy(&fn.Live.Manifest)[name]; ok {
			l.declaration, l.declared = live, true
		}
		l.policy = fn.Policy()
	}
	return l
}

// storesOwnedBy returns the stores that a manifest owns, by their stored names.
func (s *Service) storesOwnedBy(m *perigee.Manifest) map[string]perigee.BlobStore {
	stores := make(map[string]perigee.BlobStore, len(m.Blobs))
	for name, declared := range m.Blobs {
		if s.cfg.EmbedAll {
			declared.Store = ""
		}
		if declared.Function == "" {
			stores[manifest.StoredName(m.Blobs, name)] = declared
		}
	}
	return stores
}
