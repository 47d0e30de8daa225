package pagefile

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// maxLinks is the number of links from which a new one replaces an idle one. A resident instance may visit every tenant.
const maxLinks = 32

// Session is the access of one request to its function's databases. Its methods and those of its Files are safe for
// concurrent use, but run one at a time.
//
// A transaction sees every write that the guest could know of. It shares the guest's proof of leadership with all other
// storage; see group.Service.BeginProof. ReadLocally relaxes that.
type Session struct {
	service  *Service
	ctx      context.Context
	manifest *perigee.Manifest
	options  pagedb.Options
	since    time.Time // see ReadLocally; zero without local reads

	mu        sync.Mutex // guards the fields below, and those of the files
	files     []*File    // those that have a link
	snapshots []*File    // those that read this node's copy
	atPrimary bool       // a transaction has asked for the write lock, so later ones read there too
	changes   int        // counts the commits and the calls of Invalidate
	err       error      // the guest has read something that was lost
	closed    bool
	stopWatch func() bool
}

// NewSession starts the Session of a request, which ends with ctx at the latest. The options set its time limits.
func (s *Service) NewSession(ctx context.Context, m *perigee.Manifest, o pagedb.Options) *Session {
	return &Session{service: s, ctx: ctx, manifest: m, options: o}
}

// Open returns the file of the database [sql.name] for one SQLite connection. It contacts no other node.
func (s *Session) Open(name string) (*File, error) {
	m, resolve := s.manifest, s.service.cfg.Resolve
	f := &File{session: s, target: target{m.Name, manifest.StoredName(m.SQL, name)}, options: s.options}
	switch d, declared := m.SQL[name]; {
	case !declared:
		return nil, fmt.Errorf("%s has no database %.80q: declare it with [sql.NAME] in perigee.toml", m.Name, name)
	case d.Many:
		return nil, fmt.Errorf("%s has a database for each tenant, so it cannot be opened as one file", name)
	case d.Function == "":
		f.options.MaxSize, f.mayBeLocal = int64(d.Size), !s.since.IsZero() && manifest.ReadsLocally(m, d.Reads)
	case resolve == nil:
		return nil, fmt.Errorf("the database %s belongs to %s, and cannot be opened as a file", name, d.Function)
	default:
		var err error
		if f.target.function, f.target.name, err = resolve(m, name); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Outbound returns once everything that the guest has read is committed. It must precede each outbound call and the
// response, which must not be sent after an error.
func (s *Session) Outbound() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		f.settle()
	}
	return s.err
}

// Invalidate keeps the next transaction from using an earlier snapshot, because the guest may have learned of other writes.
func (s *Session) Invalidate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes++
}

// Close ends all transactions, and drops their uncommitted writes. It returns the same error as Outbound.
func (s *Session) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.stopWatch != nil {
		s.stopWatch()
	}
	for len(s.snapshots) > 0 {
		s.snapshots[0].end()
	}
	for len(s.files) > 0 {
		f := s.files[0]
		if s.ctx.Err() == nil {
			f.end()
		}
		f.active = false
		f.disconnect()
	}
	return s.err
}

// connect finds the primary and begins a transaction there. It waits for a failover.
func (s *Session) connect(f *File, b beginning, t *tenantOpening) error {
	var cache *pageCache
	if t == nil {
		cache = &s.service.cache
	}

	// The primary is told which version this node's cached pages belong to.
	from := cache.positionOf(f.target)
	b.History, b.Version = from.history, from.version

	// A watched session sends heartbeats, so that the primary can tell an idle client from a dead one.
	// The default limit frees the lock of a dead node soon enough.
	b.Watched = f.options.IdleTimeout < 0 || f.options.IdleTimeout > pagedb.DefaultIdleTimeout

	local := &localOpening{opening: opening{f.options, b, t}}
	// A longer wait would outlast the routing of the call, so File.Begin repeats it.
	if t := f.options.LockTimeout; t < 0 || t > pagedb.DefaultLockTimeout {
		local.Options.LockTimeout = pagedb.DefaultLockTimeout
	}

	// A primary in this process finds the opening in the context. Any other one reads it from the URL.
	parameter, _ := json.Marshal(local.opening) // only numbers and strings
	ctx, cancel := context.WithCancelCause(context.WithValue(s.ctx, localOpeningKey{}, local))
	local.request = (&http.Request{
		Method: http.MethodPost,
		Header: http.Header{},
		URL:    &url.URL{Path: "/", RawQuery: url.Values{openingParameter: {string(parameter)}}.Encode()},
	}).WithContext(ctx)

	remote := &remoteFile{target: f.target, cache: cache, cancel: cancel}
	call := s.service.newCall(f.key(), f.target.name, local.request)
	call.EndsAtFailover = true

	// Route may make several attempts, and each needs a request body of its own.
	call.Stream = func() io.ReadCloser {
		remote.out.abandon()
		remote.out = newRequestBody()
		return remote.out
	}

	// Only a primary in another process answers 200, with a stream that outlives this call. A local one sets local.file.
	resp, err := s.service.cfg.Groups.Route(call)
	if err == nil && resp.StatusCode == http.StatusOK {
		s.attach(f, remote)
		if b.Watched {
			go remote.out.sendHeartbeats()
		}
		return remote.start(resp.Body, from) // waits for the result of beginning the transaction
	}

	defer cancel(nil)
	remote.out.abandon()
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if local.file != nil {
		s.attach(f, local.file)
		return local.err
	}
	return errors.New(cmp.Or(group.ResponseError(resp).Error(), resp.Status)) // the body may be empty
}

func (s *Session) attach(f *File, l link) {
	if len(s.files) >= maxLinks {
		if i := slices.IndexFunc(s.files, func(f *File) bool { return !f.active && !f.unsettled }); i >= 0 {
			s.files[i].disconnect()
		}
	}
	f.link, s.files = l, append(s.files, f)
	s.watch()
}

// watch closes the Session when its request ends.
func (s *Session) watch() {
	if s.stopWatch == nil {
		s.stopWatch = context.AfterFunc(s.ctx, func() { _ = s.Close() }) // nobody is left to be told
	}
}
