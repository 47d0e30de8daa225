// Package dashboard is the read-only web interface that `perigee dashboard` and `perigee dev` serve on the user's
// loopback interface. It queries a node's admin API with the user's key, which the browser never sees.
//
// The server renders every page from a Go template. A request for the same URL with "Accept: text/event-stream" returns
// server-sent events, each with the page's current content, which static/app.js merges into the document. Pages load
// their data through a cache (cache.go) and shared streams (feed.go), so more tabs do not mean more queries, and a
// dashboard without a visible tab sends none.
//
// Serve owns all goroutines. There is no build step: static/lib holds the third-party files, which vendor.mjs copies from
// the pinned npm packages.
package dashboard

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// Cluster is the part of admin.Client that the dashboard uses. None of its methods changes the cluster.
type Cluster interface {
	ClusterStatus(context.Context) (admin.Status, error)
	Nodes(context.Context) ([]admin.NodeStatus, error)
	Regions(context.Context) ([]perigee.RegionInfo, error)
	Certs(context.Context) ([]admin.CertStatus, error)
	History(context.Context, admin.HistoryQuery) (admin.History, error)
	BriefFunctions(context.Context) ([]admin.FunctionStatus, error)
	Function(ctx context.Context, name string) (*admin.FunctionStatus, admin.Replaced, error)
	Routes(ctx context.Context, function string) (admin.Routes, error)
	WhatIf(context.Context, admin.WhatIf) (placement.Outcome, error)
	Traffic(context.Context, admin.TrafficQuery) (*admin.Traffic, error)
	Tail(context.Context, admin.TailQuery, func(admin.TailEvent) error) error
	LookupRequest(ctx context.Context, id string) (admin.RequestLookup, error)
	Logs(ctx context.Context, function string, q admin.LogsQuery, event func(admin.LogEvent) error) error
	State(ctx context.Context, function string) (admin.State, error)
	Queues(ctx context.Context, function string) ([]admin.QueueStatus, error)
	Schedules(ctx context.Context, function string) ([]admin.ScheduleStatus, error)
	Usage(ctx context.Context, function string) (admin.Usage, error)
	Budgets(context.Context) ([]admin.BudgetState, error)
	WorkflowCounts(ctx context.Context, function, workflow string) (admin.WorkflowCounts, error)
	WorkflowInstances(ctx context.Context, function, workflow string, query url.Values) (admin.WorkflowPage, error)
	WorkflowInstance(ctx context.Context, function, workflow, id string, offset int) (admin.WorkflowInstance, error)
}

// Config configures a Server.
type Config struct {
	// Connect connects to a node, or to any node if the ID is "". It is called again when that node stops responding,
	// and for data that a function's residency rule keeps from it. It must be safe for concurrent use.
	Connect func(context.Context, perigee.NodeID) (c Cluster, close func(), err error)
	// Flags completes the CLI commands that pages show, for example with "--context dev". It may be nil.
	Flags suggest.Flags
	// OnNewLink is called with a new sign-in link when a browser without a session arrives after the last link was used.
	OnNewLink func(url string)
	// Faults adds switches that simulate outages; nil = none.
	Faults Faults
}

// Server serves the dashboard.
type Server struct {
	cfg       Config
	listener  net.Listener
	sessions  sessions
	templates *template.Template

	ctx     context.Context // ends when Serve does; queries outlive the request that started them
	workers sync.WaitGroup
	conn    connection
	cache   cache
}

// DefaultPort is the port that Listen tries first.
const DefaultPort = 7373

// Listen listens on a loopback address. If addr is "", it uses DefaultPort, or any port if that one is taken.
func Listen(addr string) (l net.Listener, err error) {
	if addr != "" {
		if !isLoopbackHost(addr) {
			return nil, fmt.Errorf("%q is not a loopback address: use one like 127.0.0.1:%d, and an SSH tunnel to reach it from another machine", addr, DefaultPort)
		}
		return net.Listen("tcp", addr)
	}
	for _, host := range []string{"127.0.0.1", "::1"} {
		for _, port := range []int{DefaultPort, 0} {
			if l, err = net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port))); err == nil {
				return l, nil
			}
		}
	}
	return nil, err
}

// New returns a server for a listener from Listen.
func New(l net.Listener, cfg Config) (*Server, error) {
	if cfg.Flags == nil {
		cfg.Flags = func(suggest.Command) []string { return nil }
	}
	templates, err := parseTemplates()
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	return &Server{
		cfg:       cfg,
		listener:  l,
		templates: templates,
		sessions:  sessions{cookieName: "perigee-dashboard-" + port, secret: rand.Text()},
	}, nil
}

// Link returns a URL that signs in one browser.
func (s *Server) Link() string {
	token, _ := s.sessions.issue()
	return s.linkWith(token)
}

func (s *Server) linkWith(token string) string {
	return "http://" + s.listener.Addr().String() + "/?token=" + token
}

// Serve serves the dashboard until ctx is canceled, and closes the listener.
func (s *Server) Serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	s.ctx = ctx
	server := &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    64 << 10,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ErrorLog:          slog.NewLogLogger(slog.Default().Handler(), slog.LevelWarn),
		ConnState: func(_ net.Conn, state http.ConnState) { // makes Serve wait for the handlers
			switch state {
			case http.StateNew:
				s.workers.Add(1)
			case http.StateClosed:
				s.workers.Done()
			}
		},
	}
	s.workers.Go(func() {
		defer server.Close()
		for backoff.Sleep(ctx, feedIdleTimeout/2) {
			s.cache.evict(time.Now())
		}
	})
	err := server.Serve(s.listener)
	cancel()
	s.workers.Wait()
	s.conn.drop()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

func (s *Server) handler() http.Handler {
	private := http.NewServeMux()
	for pattern, load := range map[string]pageLoader{
		"/{$}":                        overviewPage,
		"/functions":                  functionsPage,
		"/functions/{name}":           functionPage(trafficTab),
		"/functions/{name}/requests":  functionPage(requestsTab),
		"/functions/{name}/slowest":   functionPage(slowestTab),
		"/functions/{name}/logs":      functionPage(logsTab),
		"/functions/{name}/revisions": functionPage(revisionsTab),
		"/functions/{name}/placement": functionPage(placementTab),
		"/functions/{name}/state":     functionPage(stateTab),
		"/functions/{name}/usage":     functionPage(usageTab),
		"/nodes":                      nodesPage,
		"/nodes/{id}":                 nodePage,
		"/requests":                   requestsPage,
		"/requests/{id}":              requestPage,
		"/changes":                    changesPage,
		"/":                           func(*visit) page { return notFound("There is no page at this address.") },

		"/functions/{name}/workflows":                 functionPage(workflowsTab),
		"/functions/{name}/workflows/{workflow}/{id}": functionPage(instanceTab),
	} {
		private.Handle("GET "+pattern, s.pageHandler(load))
	}
	private.HandleFunc("GET /search", s.serveSearch)
	if s.cfg.Faults != nil {
		private.HandleFunc("POST /faults", s.serveFault)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /static/", serveStatic) // public, because the sign-in page needs its style sheet
	mux.Handle("/", s.requireSession(private))
	return guard(mux)
}
