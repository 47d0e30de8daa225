// Package dev implements `perigee dev`. It starts a local cluster, deploys projects to it, serves each function on a plain
// HTTP port, and deploys it again when a file changes.
package dev

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/tour"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
)

// ContextName is the context through which other commands reach the cluster, unless that name is taken.
const ContextName = "dev"

// CAFile is the certificate that clients must trust, in the directory of a session's context. No other context has it.
const CAFile = "ca.pem"

// Config describes a session.
type Config struct {
	Projects            []Project // may be empty; a tour has exactly one
	Context             string    // the name of the context that SaveContext writes
	Environment         perigee.Environment
	Regions             []string // one node starts in each
	DefaultRegions      bool     // the user has not chosen Regions, so the function may start with only the first
	Port                int      // HTTPS port of the first node; 0 = free ports
	Address             Address
	RouteHost           bool     // functions see the HTTPS address of their first route instead of the browser's
	OutboundAllow       []string // outbound_allow of the nodes
	InspectorPort       string   // port of the loopback address for debuggers; "" = none, "0" = a free one
	StateFile           string   // file that preserves buckets and queues between runs; "" = none
	NoBuild             bool     // run neither build commands nor build scripts
	Verbose             bool     // print the nodes' logs
	Tour, ExitAfterTour bool

	Stdout, Stderr io.Writer
	// Command is called with the functions once all are live, and ends the session. Such a session neither loads nor saves
	// any data. nil = watch the projects until the context is canceled.
	Command func([]FunctionInfo) error
	// PrintJSON prints the addresses for programs. If it is nil, they are printed as text.
	PrintJSON func(Info) error
	// SaveContext saves the login as a context. It returns the context's directory and a function that
	// removes it. It is called again when nodes have been added.
	SaveContext func(*join.LoggedIn) (dir string, remove func(), err error)
}

// session is one run of `perigee dev`.
type session struct {
	Config

	startedAt        time.Time
	functions        []*function // in the order of Projects
	cluster          *devcluster.Cluster
	inspector        *inspector // nil without InspectorPort
	caFile           string     // path of the certificate that clients must trust
	dashboardURL     string     // sign-in link of the dashboard
	addressesPrinted bool       // the addresses have been printed

	// deploying is held during a deploy, so that the output of two builds does not mix. It also guards examplePrinted.
	deploying      sync.Mutex
	examplePrinted bool // the example request has been printed

	logPrinters atomic.Pointer[[]*functionProxy] // the proxies, for the nodes' goroutines
}

// Run runs a session until ctx is canceled, or with ExitAfterTour until the tour ends. It checks the projects and the
// ports before any node starts.
func Run(ctx context.Context, cfg Config) error {
	ctx, cancel := context.WithCancel(ctx) // stops the proxies after a command
	defer cancel()
	d := &session{Config: cfg, startedAt: time.Now()}
	if err := d.loadFunctions(); err != nil {
		return err
	}
	if err := d.Address.checkHTTPSPorts(d.Port, len(d.Regions)); err != nil {
		return err
	}
	if d.InspectorPort != "" {
		if err := d.openInspector(ctx); err != nil {
			return err
		}
		defer d.inspector.listener.Close()
	}

	if d.Context != ContextName {
		fmt.Fprintf(d.Stderr, "note: the context %s is taken, so this separate cluster is %s; functions that call each other need one session, as in `perigee dev web api`\n", ContextName, d.Context)
	}
	return d.run(ctx)
}

func (d *session) run(ctx context.Context) (err error) {
	level := slog.LevelError
	if d.Verbose {
		level = slog.LevelInfo
	}
	logger := slog.New(nodeLogHandler{Handler: slog.NewTextHandler(d.Stderr, &slog.HandlerOptions{Level: level}), isPrinted: d.printsOutputOf})
	slog.SetDefault(logger)
	first := d.Regions[:1]
	if d.needsAllRegions() {
		first = d.Regions
	}
	tmp, err := os.MkdirTemp("", "perigee-dev-")
	if err != nil {
		return err
	}
	defer osfile.RemoveAll(tmp)
	code, err := pipeline.CodeCacheDir()
	if err != nil {
		return err
	}
	admit, err := pipeline.ForegroundCompilerCommand()
	if err != nil {
		return err
	}
	fmt.Fprintf(d.Stderr, "starting %s: %s\n", display.Plural(len(first), "node"), strings.Join(first, ", "))
	containers := &lazySandbox{socket: filepath.Join(tmp, "sandbox"), logger: logger, stderr: d.Stderr}
	defer containers.close()
	var maxPause time.Duration
	if d.inspector != nil {
		containers.workerd = d.inspector.workerd
		maxPause = debuggingTimeout
	}
	d.cluster, err = devcluster.Start(ctx, devcluster.Config{
		Dir:           tmp,
		CodeDir:       code,
		Regions:       toRegions(first[:1]),
		Admit:         admit,
		IP:            d.Address.ip,
		Port:          d.Port,
		Disposable:    !d.Tour,
		Simulated:     true,
		SaveIdleCPU:   !d.Tour,
		OutboundAllow: d.OutboundAllow,
		Containers:    containers.config(),
		MaxPause:      maxPause,
		Logger:        logger,
	})
	if ctx.Err() != nil && err != nil {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	kept := false // the state file has been loaded
	defer func() {
		if ctx.Err() != nil && !d.ExitAfterTour {
			fmt.Fprintln(d.Stderr, "stopping")
		}
		if kept {
			err = errors.Join(err, saveState(context.WithoutCancel(ctx), d.cluster.Operator(), d.StateFile))
		}
		err = errors.Join(err, d.cluster.Close())
	}()
	if err := d.cluster.Grow(ctx, toRegions(first[1:])); err != nil {
		return cmp.Or(ctx.Err(), err)
	}

	for _, f := range d.functions {
		f.stores = &keptStores{
			dir:      f.DataDir,
			client:   d.cluster.Operator().Client,
			operator: d.cluster.Operator(),
			stderr:   d.Stderr,
			saved:    map[string]string{},
		}
		stopSaving := f.stores.savePeriodically(ctx)
		defer func() { err = errors.Join(err, stopSaving()) }()
	}

	withdraw, err := d.writeContext()
	if err != nil {
		return err
	}
	defer withdraw()

	if !d.Tour {
		if err := d.startProxies(ctx); err != nil {
			return err
		}
	}
	if d.inspector != nil {
		go d.inspector.serve(ctx, d.cluster.Members()[0])
	}
	if d.Command != nil {
		return d.runCommand(ctx)
	}

	// Watch before the first deploy, so that a save during it is not missed.
	for _, f := range d.functions {
		f.watcher = startWatcher(f.project.Dir, d.Stderr)
		defer f.watcher.close()
	}

	if d.Tour {
		err := tour.Placement(ctx, d.cluster, d.Projects[0].Dir, d.Stdout, d.Stderr)
		if err == nil {
			err = tour.Failover(ctx, d.cluster, d.Stdout)
		}
		if err == nil {
			err = tour.Routes(ctx, d.cluster, d.Stdout)
		}
		if ctx.Err() == nil && (err != nil || d.ExitAfterTour) {
			return err
		}
	} else {
		defer d.printRequests(ctx, d.cluster.Members())()
		for _, f := range d.functions {
			go f.proxy.warmAdvisor.run(ctx, f.Dir, d.projectOptions(), d.label(f.name), d.Stderr)
		}
		d.deployAll(func(f *function) { f.deploy(ctx) })
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	if d.StateFile != "" {
		if err := loadState(ctx, d.cluster.Operator(), d.StateFile); err != nil {
			fmt.Fprintf(d.Stderr, "%v\n%s was not changed: restart once the function is live\n", err, d.StateFile)
		} else {
			kept = true
		}
	}

	if err := d.addRemainingRegions(ctx); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	defer d.printRequests(ctx, d.cluster.Members()[len(first):])()
	stopDashboard, err := d.startDashboard(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopDashboard()) }()
	if err := d.printAddresses(); err != nil {
		return err
	}

	var watching sync.WaitGroup
	for _, f := range d.functions {
		watching.Go(func() { f.redeployOnChange(ctx) })
	}
	<-ctx.Done()
	watching.Wait()
	return nil
}

// writeContext writes the context and the CA that clients must trust, and returns a function that removes both.
func (d *session) writeContext() (withdraw func(), err error) {
	g, _ := d.cluster.Members()[0].Genesis()
	root, err := x509.ParseCertificate(g.WebRoot)
	if err != nil {
		return nil, err
	}
	dir, withdraw, err := d.SaveContext(d.login())
	if err != nil {
		return nil, err
	}
	d.caFile = filepath.Join(dir, CAFile)
	if err := os.WriteFile(d.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw}), 0o644); err != nil {
		withdraw()
		return nil, err
	}
	return withdraw, nil
}

// login returns the operator's key with the addresses of all nodes.
func (d *session) login() *join.LoggedIn {
	g, genesis := d.cluster.Members()[0].Genesis()
	in := &join.LoggedIn{Cluster: g.Cluster, Genesis: genesis, Key: d.cluster.Operator().Key, Role: record.TokenOperator}
	for _, m := range d.cluster.Members() {
		if p := m.View().Observed.Nodes[m.ID()]; p != nil {
			in.Addrs = append(in.Addrs, p.Addr.String())
		}
	}
	return in
}
