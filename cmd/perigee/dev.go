package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/dev"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

func newDev(t *clusterTarget) *cobra.Command {
	var d dev.Config
	var listen, dataDir string
	c := &cobra.Command{
		Use:   "dev [DIR|FILE...] [-- COMMAND...]",
		Short: "Run functions locally and reload them when files change, or run their tests",
		Long: "Start a local cluster with one node per region and simulated latency between the regions. The function is\n" +
			"deployed to it, and deployed again whenever one of its files changes.\n\n" +
			"DIR contains a perigee.toml, or a Workers, Vercel, Lambda, Spin, Deno, Node.js, Python, Go or Cargo project.\n" +
			"It defaults to the current directory. FILE is a JavaScript, TypeScript or Python file. A file, or a project\n" +
			"without a perigee.toml, runs on one node unless you pass --regions.\n\n" +
			"Several projects run in one cluster, where they can call each other and share stores. Each gets its own port.\n" +
			"With outbound = [\"fn:api\"] in its perigee.toml, a function reaches api at http://api.internal/.\n\n" +
			"The values in .env and .dev.vars in the project's directory become the function's secrets and variables.\n\n" +
			"Other commands reach the cluster with --context dev, or in a second session with --context dev-2.\n" +
			"Ctrl-C stops the cluster. The project's SQL databases, blobs and Durable Objects are kept for the next run.\n" +
			"Use --keep to preserve buckets and queues too.\n\n" +
			"With a COMMAND, such as a test runner, dev starts the function with empty stores and its migrations, runs\n" +
			"the command and exits with its status. The command finds the function at $PERIGEE_URL, and its perigee\n" +
			"commands reach this cluster. Each run has its own ports and data. It has one node, unless you pass --regions\n" +
			"or the manifest has placement rules. With several projects, $PERIGEE_URL is the first one, and a function\n" +
			"named my-api is at $PERIGEE_URL_MY_API.",
		Example:    "  perigee dev examples/hello\n  perigee dev app.ts\n  perigee dev web api\n  perigee dev --inspect                # for Chrome's DevTools or VS Code\n  perigee dev -- node --test           # or pytest, or go test\n  perigee dev --regions fra,ams,nrt --port 0\n  perigee --context dev show hello     # in another terminal",
		SuggestFor: []string{"test", "serve"},
		RunE: func(cmd *cobra.Command, args []string) error {
			d.Stdout, d.Stderr = cmd.OutOrStdout(), cmd.ErrOrStderr()
			d.Environment, d.DefaultRegions = t.environment, !cmd.Flags().Changed("regions")
			args, command := splitDevArgs(cmd, args)
			if len(args) == 0 && isInProject() {
				args = []string{"."}
			}
			for _, dir := range args {
				d.Projects = append(d.Projects, dev.Project{Dir: dir, DataDir: dataDir})
			}

			lacksManifests := len(args) > 0 && !slices.ContainsFunc(args, hasManifest)
			if (lacksManifests || d.InspectorPort != "") && !d.Tour && d.DefaultRegions {
				d.Regions = d.Regions[:1] // a single node reloads faster, and has one process for a debugger
			}
			if err := checkDevFlags(&d, listen); err != nil {
				return err
			}
			if len(command) > 0 {
				return runDevCommand(cmd, d, command)
			}
			return runDevSession(t, cmd, d)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&d.Regions, "regions", []string{"fra", "wdc", "syd"}, "comma-separated `REGIONS`; one node is started in each")
	f.IntVar(&d.Port, "port", 8443, "HTTPS `PORT` of the first node; further nodes use the following ports, and 0 picks free ports")
	f.StringVar(&listen, "listen", "", "`ADDRESS` for clients, as IP, IP:PORT or :PORT; the port is for plain HTTP (default: localhost:8080, or a free port)")
	f.BoolVar(&d.RouteHost, "route-host", false, "show the function the address of its first route, such as https://NAME.localhost, instead of the browser's")
	f.StringSliceVar(&d.OutboundAllow, "outbound-allow", nil, "comma-separated private `ADDRESSES` that functions may connect to, each as CIDR, IP or IP:PORT")
	f.StringVar(&d.StateFile, "keep", "", "load buckets and queues from `FILE` at startup and save them there on exit")
	f.StringVar(&dataDir, "data", "", "keep SQL databases, blobs and Durable Objects in this `DIR` (default: one for each project, beside the saved contexts)")
	f.StringVar(&d.InspectorPort, "inspect", "", "run JavaScript on V8, on one node and without timeouts, and accept a debugger at this `PORT` of 127.0.0.1")
	f.Lookup("inspect").NoOptDefVal = "9229"
	f.BoolVar(&d.NoBuild, "no-build", false, "skip the project's build, and reload when its output changes")
	f.BoolVarP(&d.Verbose, "verbose", "v", false, "print the nodes' logs")
	f.BoolVar(&d.Tour, "tour", false, "demonstrate placement and failover: call the function from each region, pin it to one and stop that region, kill the primary of a counter, and let a route move to its data")
	f.BoolVar(&d.ExitAfterTour, "once", false, "with --tour, exit after the tour, with status 1 if a step had an unexpected result")
	return c
}

// isInProject reports whether the working directory has a project, even an invalid one.
func isInProject() bool {
	_, err := project.Load(".", project.Options{})
	return !errors.Is(err, fs.ErrNotExist) || exists(bundle.ManifestName)
}

// runDevSession is `perigee dev` without a command.
func runDevSession(t *clusterTarget, cmd *cobra.Command, d dev.Config) (err error) {
	for i, p := range d.Projects {
		if p.DataDir == "" {
			if d.Projects[i].DataDir, err = devDataDir(p.Dir); err != nil {
				return err
			}
		}
	}

	claimed, err := claimDevContext()
	if err != nil {
		return err
	}
	defer claimed.release()
	t.devContext, d.Context, d.SaveContext = claimed.name, claimed.name, claimed.save

	if t.jsonOutput {
		d.PrintJSON = func(info dev.Info) error { return printJSON(d.Stdout, info) }
	}
	err = dev.Run(cmd.Context(), d)
	if cmd.Context().Err() != nil && !d.ExitAfterTour && errors.Is(err, context.Canceled) {
		return nil // Ctrl-C is the normal way to exit
	}
	return err
}

// checkDevFlags validates the flags, and parses listen into d.Address.
func checkDevFlags(d *dev.Config, listen string) (err error) {
	if d.Tour && len(d.Projects) == 0 {
		return usageErrorf("--tour: the function's directory is missing: perigee dev --tour examples/hello")
	}
	if d.Tour && len(d.Projects) > 1 {
		return usageErrorf("--tour shows one function: name only one directory")
	}
	if d.Tour && d.NoBuild {
		return usageErrorf("--tour builds its function: leave out --no-build")
	}
	if d.InspectorPort != "" && (d.Tour || len(d.Regions) > 1) {
		return usageErrorf("--inspect needs a single node: leave out --tour and --regions")
	}
	for _, p := range d.Projects {
		if _, err := strconv.Atoi(p.Dir); err == nil && d.InspectorPort != "" && !exists(p.Dir) {
			return usageErrorf("the port needs an equals sign: --inspect=%s", p.Dir)
		}
	}
	if d.ExitAfterTour && !d.Tour {
		return usageErrorf("--once requires --tour")
	}
	if len(d.Regions) == 0 {
		return usageErrorf("--regions is empty: name at least one, like fra")
	}
	if d.Address, err = dev.ParseAddress(listen); err != nil {
		return usageError{err}
	}
	if _, err := origin.ParseNetworks(d.OutboundAllow); err != nil {
		return fmt.Errorf("--outbound-allow: %w", err)
	}
	for _, r := range d.Regions {
		if _, ok := perigee.BuiltinRegions().Lookup(perigee.Region(r)); !ok {
			return fmt.Errorf("there is no region %q: `perigee region ls --builtin` lists them", r)
		}
	}
	return nil
}

// devDataDir returns the default directory for a project's databases and blobs. It is outside the project, from where they
// could be committed, or published as static files.
func devDataDir(dir string) (string, error) {
	home, errPrimary := configHomeDir()
	dir, err := filepath.Abs(pipeline.ProjectDir(dir))
	return filepath.Join(home, "dev", filepath.Base(dir)+"-"+digest.Sum([]byte(dir)).Short()), errors.Join(errPrimary, err)
}

// hasManifest reports whether path is a directory with a manifest. The path may also name a source file.
func hasManifest(path string) bool {
	_, err := os.Stat(filepath.Join(path, bundle.ManifestName))
	return err == nil
}
