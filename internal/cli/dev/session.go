// Package dev implements `perigee dev`. It starts a local cluster, deploys a project to it, serves the function on a plain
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
	"sync/atomic"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/cli/devcluster"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/tour"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/join"
)

// ContextName is the context through which other commands reach the cluster.
const ContextName = "dev"

// Config describes a session.
type Config struct {
	Dir                 string // function to deploy and watch; "" = none
	Environment         perigee.Environment
	Regions             []string // one node starts in each
	DefaultRegions      bool     // the user has not chosen Regions, so the function may start with only the first
	Port                int      // HTTPS port of the first node; 0 = free ports
	Address             Address
	RouteHost           bool     // functions see the HTTPS address of their first route instead of the browser's
	OutboundAllow       []string // outbound_allow of the nodes
	StateFile           string   // file that preserves buckets and queues between runs; "" = none
	DataDir             string   // directory that preserves databases and blobs between runs
	Verbose             bool     // print the nodes' logs
	Tour, ExitAfterTour bool

	Stdout, Stderr io.Writer
	// Command is called with the function's URL once it is live, and ends the session. Such a session neither loads nor saves
	// any data. nil = watch the project until the context is canceled.
	Command func(url string) error
	// PrintJSON prints the addresses for programs. If it is nil, they are printed as text.
	PrintJSON func(Info) error
	// SaveContext saves the login as the context ContextName. It returns the context's directory and a function that
	// removes it. It is called again when nodes have been added.
	SaveContext func(*join.LoggedIn) (dir string, remove func(), err error)
}

// session is one run of `perigee dev`.
type session struct {
	Config

	functionName     string // function name from the last valid manifest
	cluster          *devcluster.Cluster
	caFile           string         // path of the certificate that clients must trust
	proxy            *functionProxy // local HTTP proxy for the function; nil if there is no function
	dashboardURL     string         // sign-in link of the dashboard
	addressesPrinted bool           // the addresses have been printed
	examplePrinted   bool           // the example request has been printed

	project         *project.Project     // as it was last loaded
	inputModTimes   map[string]time.Time // modification times of the files in the last bundle
	awaitingSecrets *perigee.Manifest    // the function, while it waits for its secrets to be set
	variables       localSecrets
	stores          *keptStores

	logPrinter atomic.Pointer[functionProxy] // proxy, for the nodes' goroutines
}

// Run runs a session until ctx is canceled, or with ExitAfterTour until the tour ends. It checks the project and the
// ports before any node starts.
func Run(ctx context.Context, cfg Config) error {
	ctx, cancel := context.WithCancel(ctx) // stops the proxy after a command
	defer cancel()
	d := &session{Config: cfg}
	if d.Dir != "" {
		p, err := project.Load(d.Dir, project.Options{Dev: true, Environment: d.Environment})
		if err != nil {
			return err
		}
		d.functionName, d.project = p.Manifest.Name, p
		if d.DefaultRegions && !d.Tour {
			d.Regions = withRequiredRegions(d.Regions, &p.Manifest.Placement)
		}
	}
	if err := d.Address.checkHTTPSPorts(d.Port, len(d.Regions)); err != nil {
		return err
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
	defer os.RemoveAll(tmp)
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
	d.cluster, err = devcluster.Start(ctx, devcluster.Config{
		Dir:           tmp,
		CodeDir:       code,
		Regions:       toRegions(first[:1]),
		Admit:         admit,
		IP:            d.Address.ip,
		Port:          d.Port,
		Disposable:    !d.Tour,
		OutboundAllow: d.OutboundAllow,
		Containers:    containers.config(),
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
	d.stores = &keptStores{
		dir:      d.DataDir,
		client:   d.cluster.Operator().Client,
		operator: d.cluster.Operator(),
		stderr:   d.Stderr,
		saved:    map[string]string{},
	}
	stopSaving := d.stores.savePeriodically(ctx)
	defer func() { err = errors.Join(err, stopSaving()) }()
	withdraw, err := d.writeContext()
	if err != nil {
		return err
	}
	defer withdraw()
	if d.Dir != "" && !d.Tour {
		if d.proxy, err = startProxy(ctx, d.cluster, d.Address, d.Port == 0, d.RouteHost, d.functionName, d.Stderr); err != nil {
			return err
		}
		d.logPrinter.Store(d.proxy)
		if d.Command != nil {
			return d.runCommand(ctx)
		}
		go d.proxy.warmAdvisor.run(ctx, d.Dir, project.Options{Dev: true, Environment: d.Environment}, d.Stderr)
	}
	var watcher *fsnotify.Watcher
	if d.Dir != "" { // watch before the first deploy, so that a save during it is not missed
		if watcher, err = d.watchProject(); err != nil {
			return err
		}
		defer watcher.Close()
	}
	if !d.Tour {
		defer d.printRequests(ctx, d.cluster.Members())()
	}
	if d.Tour {
		err := tour.Placement(ctx, d.cluster, d.Dir, d.Stdout, d.Stderr)
		if err == nil {
			err = tour.Failover(ctx, d.cluster, d.Stdout)
		}
		if err == nil {
			err = tour.Routes(ctx, d.cluster, d.Stdout)
		}
		if ctx.Err() == nil && (err != nil || d.ExitAfterTour) {
			return err
		}
	} else if d.Dir != "" {
		d.deploy(ctx)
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
	if d.Dir == "" {
		<-ctx.Done()
		return nil
	}
	return d.redeployOnChange(ctx, watcher)
}

// writeContext writes the context "dev" and the CA that clients must trust, and returns a function that removes both.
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
	d.caFile = filepath.Join(dir, "ca.pem")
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
