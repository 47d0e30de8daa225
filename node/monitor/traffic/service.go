package traffic

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

// Config holds the dependencies of a Service. All fields are required unless they say otherwise.
type Config struct {
	Self     perigee.NodeClaims
	Recorder *Recorder
	Dir      string // directory for the per-minute statistics; created when it is first needed

	View    func() *perigee.View
	Members func() []gossip.Member
	Control func(perigee.NodeID) http.RoundTripper

	// KeyOf returns the key of the user who made an admin request, or "" for the admin socket.
	KeyOf func(*http.Request) perigee.KeyID
	// Access returns a check of whether a key may see a function. The function "" stands for requests without a route.
	// It fails if this node does not know the key.
	Access func(context.Context, perigee.KeyID) (func(function string) error, error)

	// Upgrading reports whether the previous process is still serving requests.
	Upgrading func() bool

	// ForgetLines drops the matching log lines from memory. It is optional.
	ForgetLines func(match func(*runtime.Line) bool)

	// Clock says whether old statistics may be deleted. It is optional.
	Clock *clustertime.Clock

	Logger *slog.Logger
}

// Service maintains a node's Recorder and answers queries about the whole cluster.
type Service struct {
	cfg   Config
	cache resultCache

	loaded  chan struct{}                // closed once Run has read the saved statistics
	applied map[string]*perigee.Function // as of the last applyConfiguration; only Run uses it
}

// New returns a Service. It starts nothing.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, loaded: make(chan struct{})}
}

// Handle registers the routes that other nodes use.
func (s *Service) Handle(mux *http.ServeMux) {
	mux.Handle("GET /traffic", peercall.MembersOnly(s.serveNodeTraffic))
	mux.Handle("GET /requests", peercall.MembersOnly(s.serveNodeTail))
	lookupMethod.Handle(mux, s.serveNodeLookup)
	eraseMethod.Handle(mux, s.serveNodeErase)
	symptomsMethod.Handle(mux, s.serveNodeSymptoms)
}

func (s *Service) caller() peercall.Caller {
	return peercall.Caller{Self: s.cfg.Self, Control: s.cfg.Control}
}

const maintenanceInterval = time.Second

// Run loads the saved statistics, and then saves each minute as it ends. When ctx is canceled, it also saves the minute
// in progress, so it should be stopped after the gateway.
func (s *Service) Run(ctx context.Context) error {
	r, disk := s.cfg.Recorder, newFiles(s.cfg.Dir)
	upgrading := s.cfg.Upgrading()
	s.load(disk)
	close(s.loaded)
	failing := false
	save := func(blocks []block) {
		for _, b := range blocks {
			err := disk.save(b)
			if err != nil && !failing {
				s.cfg.Logger.Warn("failed to save traffic statistics; they are kept in memory", "err", err)
			}
			failing = err != nil
		}
	}
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	var desired *perigee.Desired
	for lastMinute := int64(0); ; {
		if d := s.cfg.View().Desired; d != desired {
			desired = d
			s.applyConfiguration(d)
		}
		if upgrading && !s.cfg.Upgrading() {
			upgrading = false
			s.load(disk) // the previous process saved its last minute as it exited
			s.cache.clear()
		}
		minute := minuteOf(time.Now())
		save(r.closeMinutes(minute))
		r.pruneRoutes()
		if minute != lastMinute {
			lastMinute = minute
			s.cache.clear()
			if err := disk.removeBefore(s.expire(minute)); err != nil {
				s.cfg.Logger.Warn("failed to remove old traffic statistics", "err", err)
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			save(r.closeMinutes(-1))
			return nil
		}
	}
}

// expire returns the first minute that is kept.
func (s *Service) expire(minute int64) (since int64) {
	if !s.cfg.Clock.Trusted() {
		return 0
	}
	return s.cfg.Recorder.history.expire(minute)
}

func (s *Service) load(disk *files) {
	h := &s.cfg.Recorder.history
	err := disk.load(func(blocks []block) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.addLocked(blocks...)
	})
	s.expire(minuteOf(time.Now()))
	if err != nil {
		s.cfg.Logger.Warn("failed to load traffic statistics", "err", err)
	}
}

// applyConfiguration forgets the requests and lines of functions that were removed or whose residency now excludes this node.
func (s *Service) applyConfiguration(d *perigee.Desired) {
	r := s.cfg.Recorder
	r.flush()
	here := residencyCheck{view: s.cfg.View, nodes: []perigee.NodeClaims{s.cfg.Self}}
	s.forgetLines(func(l *runtime.Line) bool {
		// A first deploy probes its function before the configuration has it.
		isKnown := d.Functions[l.Function] != nil || s.applied[l.Function] != nil
		return isKnown && !here.allows(&request{Function: l.Function})
	})
	s.applied = d.Functions

	r.mu.Lock()
	defer r.mu.Unlock()
	r.totals.update(d.Functions)
	r.recent.retain(here.allows)
	for function := range r.routes {
		if !here.allows(&request{Function: function}) {
			delete(r.routes, function)
		}
	}
	for function := range r.uncaught {
		if !here.allows(&request{Function: function}) {
			delete(r.uncaught, function)
		}
	}
}

func (s *Service) forgetLines(match func(*runtime.Line) bool) {
	if s.cfg.ForgetLines != nil {
		s.cfg.ForgetLines(match)
	}
}

// residencyCheck decides whether the details of a request may be on all of some nodes. It is not safe for concurrent
// use.
type residencyCheck struct {
	view    func() *perigee.View
	nodes   []perigee.NodeClaims
	desired *perigee.Desired // the configuration for which results is valid
	results map[string]bool  // by function
}

func (c *residencyCheck) allows(r *request) bool {
	d := c.view().Desired
	if r.Function == "" {
		for _, n := range c.nodes {
			// A request without a path was refused by a gateway outside the residency, which recorded no details.
			if _, ok := placement.Terminates(d, r.Host, n); !ok && r.Path != "" {
				return false
			}
		}
		return true
	}
	if d != c.desired {
		c.desired, c.results = d, map[string]bool{}
	}
	allowed, known := c.results[r.Function]
	if !known {
		fn := d.Functions[r.Function]
		allowed = fn != nil // the residency of a removed function is unknown
		for _, n := range c.nodes {
			allowed = allowed && excludingRule(d, fn, n) == ""
		}
		c.results[r.Function] = allowed
	}
	return allowed
}

// excludingRule returns the residency rule that keeps a function's requests away from a node, or "".
func excludingRule(d *perigee.Desired, fn *perigee.Function, n perigee.NodeClaims) string {
	rule, _ := placement.WithinResidency(fn.Policy().Residency, n, d.Regions)
	return rule
}

// scope returns a check of whether a key may see a function. The check is not safe for concurrent use.
func (s *Service) scope(ctx context.Context, key perigee.KeyID) (func(function string) bool, error) {
	if key == "" {
		return func(string) bool { return true }, nil
	}
	check, err := s.cfg.Access(ctx, key)
	if err != nil {
		return nil, err
	}
	results := map[string]bool{}
	return func(function string) bool {
		allowed, known := results[function]
		if !known {
			allowed = check(function) == nil
			results[function] = allowed
		}
		return allowed
	}, nil
}

// checkAccess responds with an error and returns false unless the caller may see a function. Every caller may ask about
// all functions, and gets those in its scope.
func (s *Service) checkAccess(w http.ResponseWriter, r *http.Request, function string) bool {
	key := s.cfg.KeyOf(r)
	if function == "" || key == "" {
		return true
	}
	check, err := s.cfg.Access(r.Context(), key)
	if err == nil {
		err = check(function)
	}
	if err != nil {
		writeError(w, http.StatusForbidden, err)
	}
	return err == nil
}

func unknownFunctionError(name string) error {
	return fmt.Errorf("no function %.80q: `perigee ls` lists all functions", name)
}

func writeError(w http.ResponseWriter, status int, err error) {
	peercall.WriteJSON(w, status, admin.APIError{Error: err.Error()})
}
