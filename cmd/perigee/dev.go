package main

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/cli/devcluster"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/origin"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
)

// devSession is one session of `perigee dev`.
type devSession struct {
	target              *clusterTarget
	dir                 string // function to deploy and watch; "" = none
	functionName        string // function name from the last valid manifest
	regions             []string
	port                int
	listen              string // the flag, which checkFlags parses into address
	address             devAddress
	outboundAllow       []string // outbound_allow of the nodes
	stateFile           string   // file that preserves state between runs; "" = none
	verbose             bool
	tour, exitAfterTour bool

	stdout, stderr   io.Writer
	cluster          *devcluster.Cluster
	caFile           string    // path of the certificate that clients must trust
	proxy            *devProxy // local HTTP proxy for the function; nil if there is no function
	dashboardURL     string    // sign-in link of the dashboard
	addressesPrinted bool      // the addresses have been printed
	examplePrinted   bool      // the example request has been printed

	project         *project.Project     // as it was last loaded
	inputModTimes   map[string]time.Time // modification times of the files in the last bundle
	awaitingSecrets *perigee.Manifest    // the function, while it waits for its secrets to be set
	variables       devVariables
}

const devContext = "dev"

func newDev(t *clusterTarget) *cobra.Command {
	d := devSession{target: t}
	c := &cobra.Command{
		Use: "dev [DIR|FILE]", Short: "Run a function on a local cluster and reload it when files change",
		Long: "Start a local cluster with one node per region and simulated latency between the regions. The function is\n" +
			"deployed to it, and deployed again whenever one of its files changes.\n\n" +
			"DIR contains a perigee.toml or a Workers, Vercel, Lambda, Deno or Node.js project, and defaults to the current\n" +
			"directory. FILE is a JavaScript, TypeScript or Python file. A file, or a project without a perigee.toml, runs\n" +
			"on one node unless you pass --regions.\n\n" +
			"The values in .env and .dev.vars in the project's directory become the function's secrets and variables.\n\n" +
			"Other commands reach the cluster with --context dev. Ctrl-C stops the cluster and deletes its data. Use --keep\n" +
			"to preserve buckets and queues between runs.",
		Example: "  perigee dev examples/hello\n  perigee dev app.ts\n  perigee dev --regions fra,ams,nrt --port 0\n  perigee --context dev show hello     # in another terminal",
		Args:    maxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			d.stdout, d.stderr = cmd.OutOrStdout(), cmd.ErrOrStderr()
			if len(args) == 1 {
				d.dir = args[0]
			} else if _, err := project.Load(".", project.Options{}); !errors.Is(err, fs.ErrNotExist) || exists(bundle.ManifestName) {
				d.dir = "."
			}
			if d.dir != "" && !hasManifest(d.dir) && !d.tour && !cmd.Flags().Changed("regions") {
				d.regions = d.regions[:1] // a single node reloads faster
			}
			if err := d.checkFlags(); err != nil {
				return err
			}
			err := d.run(cmd.Context())
			if cmd.Context().Err() != nil && !d.exitAfterTour && errors.Is(err, context.Canceled) {
				return nil // Ctrl-C is the normal way to exit
			}
			return err
		},
	}
	f := c.Flags()
	f.StringSliceVar(&d.regions, "regions", []string{"fra", "wdc", "syd"}, "comma-separated `REGIONS`; one node is started in each")
	f.IntVar(&d.port, "port", 8443, "HTTPS `PORT` of the first node; further nodes use the following ports, and 0 picks free ports")
	f.StringVar(&d.listen, "listen", "", "`ADDRESS` for clients, as IP, IP:PORT or :PORT; the port is for plain HTTP (default: localhost:8080, or a free port)")
	f.StringSliceVar(&d.outboundAllow, "outbound-allow", nil, "comma-separated private `ADDRESSES` that functions may connect to, each as CIDR, IP or IP:PORT")
	f.StringVar(&d.stateFile, "keep", "", "load buckets and queues from `FILE` at startup and save them there on exit")
	f.BoolVarP(&d.verbose, "verbose", "v", false, "print the nodes' logs")
	f.BoolVar(&d.tour, "tour", false, "demonstrate placement and failover: call the function from each region, pin it to one and stop that region, then kill the primary of a counter")
	f.BoolVar(&d.exitAfterTour, "once", false, "with --tour, exit after the tour, with status 1 if a step had an unexpected result")
	return c
}

// checkFlags validates the flags and the project before any node starts.
func (d *devSession) checkFlags() (err error) {
	if d.tour && d.dir == "" {
		return usageErrorf("--tour: the function's directory is missing: perigee dev --tour examples/hello")
	}
	if d.exitAfterTour && !d.tour {
		return usageErrorf("--once requires --tour")
	}
	if len(d.regions) == 0 {
		return usageErrorf("--regions is empty: name at least one, like fra")
	}
	if d.address, err = parseDevAddress(d.listen); err != nil {
		return err
	}
	if _, err := origin.ParseNetworks(d.outboundAllow); err != nil {
		return fmt.Errorf("--outbound-allow: %w", err)
	}
	for _, r := range d.regions {
		if _, ok := perigee.BuiltinRegions().Lookup(perigee.Region(r)); !ok {
			return fmt.Errorf("there is no region %q: `perigee region ls --builtin` lists them", r)
		}
	}
	if d.dir != "" {
		p, err := project.Load(d.dir, project.Options{Dev: true, Environment: d.target.environment})
		if err != nil {
			return err
		}
		d.functionName, d.project = p.Manifest.Name, p
	}
	return d.address.checkHTTPSPorts(d.port, len(d.regions))
}

func (d *devSession) run(ctx context.Context) (err error) {
	level := slog.LevelError
	if d.verbose {
		level = slog.LevelInfo
	}
	logger := slog.New(slog.NewTextHandler(d.stderr, &slog.HandlerOptions{Level: level}))
	slog.SetDefault(logger)
	regions := make([]perigee.Region, len(d.regions))
	for i, r := range d.regions {
		regions[i] = perigee.Region(r)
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
	admit, err := pipeline.ModuleCompilerCommand()
	if err != nil {
		return err
	}
	fmt.Fprintf(d.stderr, "starting %s: %s\n", display.Plural(len(regions), "node"), strings.Join(d.regions, ", "))
	d.cluster, err = devcluster.Start(ctx, devcluster.Config{Dir: tmp, CodeDir: code, Regions: regions, Admit: admit, IP: d.address.ip, Port: d.port, Disposable: !d.tour, OutboundAllow: d.outboundAllow, Logger: logger})
	if ctx.Err() != nil && err != nil {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	kept := false // the state file has been loaded
	defer func() {
		if ctx.Err() != nil && !d.exitAfterTour {
			fmt.Fprintln(d.stderr, "stopping")
		}
		if kept {
			err = errors.Join(err, saveState(context.WithoutCancel(ctx), d.cluster.Operator(), d.stateFile))
		}
		err = errors.Join(err, d.cluster.Close())
	}()
	withdraw, err := d.writeDevContext()
	if err != nil {
		return err
	}
	defer withdraw()
	if d.dir != "" && !d.tour {
		if d.proxy, err = startDevProxy(ctx, d.cluster, d.address, d.port == 0, d.functionName, d.stderr); err != nil {
			return err
		}
		go d.proxy.warmAdvisor.run(ctx, d.dir, project.Options{Dev: true, Environment: d.target.environment}, d.stderr)
	}
	var watcher *fsnotify.Watcher
	if d.dir != "" { // watch before the first deploy, so that a save during it is not missed
		if watcher, err = d.watchProject(); err != nil {
			return err
		}
		defer watcher.Close()
	}
	if !d.tour {
		defer d.printRequests(ctx)()
	}
	if d.tour {
		err := runPlacementTour(ctx, d.cluster, d.dir, d.stdout, d.stderr)
		if err == nil {
			err = runFailoverTour(ctx, d.cluster, d.stdout)
		}
		if ctx.Err() == nil && (err != nil || d.exitAfterTour) {
			return err
		}
	} else if d.dir != "" {
		d.deploy(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if d.stateFile != "" {
		if err := loadState(ctx, d.cluster.Operator(), d.stateFile); err != nil {
			fmt.Fprintf(d.stderr, "%v\n%s was not changed: restart once the function is live\n", err, d.stateFile)
		} else {
			kept = true
		}
	}
	stopDashboard, err := d.startDashboard(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopDashboard()) }()
	if err := d.printAddresses(); err != nil {
		return err
	}
	if d.dir == "" {
		<-ctx.Done()
		return nil
	}
	return d.redeployOnChange(ctx, watcher)
}

// writeDevContext writes the context "dev" and the CA that clients must trust, and returns a function that
// removes both.
func (d *devSession) writeDevContext() (withdraw func(), err error) {
	g, genesis := d.cluster.Members()[0].Genesis()
	in := &join.LoggedIn{Cluster: g.Cluster, Genesis: genesis, Key: d.cluster.Operator().Key, Role: record.TokenOperator}
	for _, m := range d.cluster.Members() {
		if p := m.View().Observed.Nodes[m.ID()]; p != nil {
			in.Addrs = append(in.Addrs, p.Addr.String())
		}
	}
	dir, err := contextDir(devContext)
	if err != nil {
		return nil, err
	}
	root, err := x509.ParseCertificate(g.WebRoot)
	if err != nil {
		return nil, err
	}
	if err := saveContext(devContext, in); err != nil {
		return nil, err
	}
	withdraw = func() {
		if c, err := loadContext(devContext); err == nil && c.Cluster == g.Cluster { // leave another session's context alone
			os.RemoveAll(dir)
		}
	}
	d.caFile = filepath.Join(dir, "ca.pem")
	if err := os.WriteFile(d.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw}), 0o644); err != nil {
		withdraw()
		return nil, err
	}
	return withdraw, nil
}

// unsetSecrets returns the secrets of a function that have no value.
func (d *devSession) unsetSecrets(m *perigee.Manifest) []string {
	return d.cluster.Members()[0].View().Desired.Unset(m)
}

// deploy deploys the current files. It prints any error, and the session continues.
func (d *devSession) deploy(ctx context.Context) {
	start := time.Now()
	d.awaitingSecrets = nil
	var m *perigee.Manifest
	p, archive, err := pipeline.Build(ctx, d.dir, project.Options{Dev: true, Environment: d.target.environment}, true, d.stderr)
	if p != nil {
		m = p.Manifest
		d.trackInputs(p)
		d.functionName = m.Name
		d.proxy.setFunction(m.Name)
	}
	if err == nil {
		err = d.variables.apply(ctx, d.cluster.Operator(), p, d.stderr)
	}
	if err == nil {
		if m.Source != "" && !d.examplePrinted {
			defer pipeline.AnnounceEngineCompile(d.stderr)()
		}
		servePrivateLocally(d.stderr, m, !d.examplePrinted)
		var s *admin.FunctionStatus
		if _, s, err = remote.DeployAndWait(ctx, d.cluster.Operator(), admin.DeployOptions{Rollout: placement.RolloutAll}, m, archive, remote.WaitCondition{Timeout: time.Minute}, display.NewProgress(d.stderr)); err == nil {
			fmt.Fprintf(d.stderr, "%s: revision %s is live, warm on %s, after %.1f s\n", s.Name, s.Live.ID, remote.ReplicaReadiness(s), time.Since(start).Seconds())
			d.proxy.setDeployResult(nil)
			if d.addressesPrinted && !d.examplePrinted && !d.target.jsonOutput {
				d.examplePrinted = true
				fmt.Fprintf(d.stdout, "try it:  %s\n", d.exampleCurlCommand())
			}
			return
		}
	}
	if ctx.Err() != nil {
		return
	}
	if m != nil && len(d.unsetSecrets(m)) > 0 {
		d.awaitingSecrets = m
		fmt.Fprintf(d.stderr, "%s is waiting for the secret %s: perigee --context dev secret set %s %s --dir %s\n", m.Name, strings.Join(d.unsetSecrets(m), ", "), m.Name, d.unsetSecrets(m)[0], d.dir)
		d.proxy.setDeployResult(err)
		return
	}
	if start, ok := errors.AsType[*admin.StartError](err); ok {
		err = errors.New(start.Output)
	}
	d.proxy.setDeployResult(err)
	stays := "nothing is live yet"
	if s, _, ferr := d.cluster.Operator().Function(ctx, d.functionName); ferr == nil {
		stays = fmt.Sprintf("revision %s stays live", s.Live.ID)
	}
	fmt.Fprintf(d.stderr, "%v\n%s; fix the error and save to retry\n", err, stays)
}

// devSessionInfo holds the addresses of a session.
type devSessionInfo struct {
	Nodes       []devNodeInfo `json:"nodes"`
	Context     string        `json:"context"`
	CA          string        `json:"ca"`             // certificate that clients must trust
	CurlCommand string        `json:"try,omitempty"`  // example curl command
	FunctionURL string        `json:"page,omitempty"` // plain HTTP URL of the function
	Dashboard   string        `json:"dashboard"`      // link that signs in one browser
}

type devNodeInfo struct {
	ID     perigee.NodeID `json:"id"`
	Region perigee.Region `json:"region"`
	HTTPS  string         `json:"https"`
}

// printAddresses prints the addresses and, once a function is live, an example request.
func (d *devSession) printAddresses() error {
	a := devSessionInfo{Context: devContext, CA: d.caFile, CurlCommand: d.exampleCurlCommand(), Dashboard: d.dashboardURL}
	d.addressesPrinted, d.examplePrinted = true, a.CurlCommand != ""
	if d.proxy != nil {
		a.FunctionURL = d.proxy.address
	}
	out := display.NewTable("NODE", "REGION", "HTTPS")
	for _, m := range d.cluster.Members() {
		a.Nodes = append(a.Nodes, devNodeInfo{m.ID(), m.Region(), m.HTTPS()})
		out.AddRow(string(m.ID()), string(m.Region()), m.HTTPS())
	}
	if d.target.jsonOutput {
		return printJSON(d.stdout, a)
	}
	fmt.Fprintln(d.stdout)
	if err := out.Write(d.stdout); err != nil {
		return err
	}
	fmt.Fprintln(d.stdout)
	if a.FunctionURL != "" {
		fmt.Fprintf(d.stdout, "open:    %s\n", a.FunctionURL)
	}
	if a.CurlCommand != "" {
		fmt.Fprintf(d.stdout, "try it:  %s\n", a.CurlCommand)
	}
	_, err := fmt.Fprintf(d.stdout, "inspect: perigee --context %s node ls\nstop:    Ctrl-C\n\ndashboard: %s\n", devContext, a.Dashboard)
	return err
}

// exampleCurlCommand returns an example command that calls a function through the first node, or "" if none is deployed.
func (d *devSession) exampleCurlCommand() string {
	m := d.cluster.Members()[0]
	_, port, err := net.SplitHostPort(m.HTTPS())
	if err != nil {
		return ""
	}
	for _, fn := range m.View().Desired.Functions {
		if d.tour && fn.Name == tourCounter {
			continue
		}
		for _, r := range fn.Routes(m.View().Desired.Domain) {
			return fmt.Sprintf("curl -i --cacert %s --resolve %s:%s:%s https://%s:%s%s", d.caFile, r.Host, port, d.address.localIP(), r.Host, port, r.Path)
		}
	}
	return ""
}

// hasManifest reports whether path is a directory with a manifest. The path may also name a source file.
func hasManifest(path string) bool {
	_, err := os.Stat(filepath.Join(path, bundle.ManifestName))
	return err == nil
}
