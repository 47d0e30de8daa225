package dev

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/cmd/perigee/needs"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// Project is a function to deploy and watch.
type Project struct {
	Dir     string // its directory or source file
	DataDir string // directory that preserves its databases and blobs between runs
}

// function is a project while it runs. After the first deploy, only the goroutine that watches its files changes it.
type function struct {
	Project
	session *session

	isInspected bool // it runs on V8 for a debugger; this is set before the first deploy

	name      string         // from the last valid manifest; guarded by session.deploying
	proxy     *functionProxy // nil in a tour
	watcher   *watcher
	variables localSecrets
	stores    *keptStores
	wasLive   bool // a deploy has succeeded, so its notes have been printed
	isCurrent bool // the last deploy has succeeded

	interruptions int // the deploys in a row that an edit has interrupted

	project           *project.Project     // as it was last loaded
	history           source.History       // spares a save all builds but one
	sources           *buildSources        // nil if file events decide when to deploy
	inputModTimes     map[string]time.Time // modification times of the files in the last bundle
	awaitingSecrets   *perigee.Manifest    // the function, while it waits for its secrets to be set
	awaitingFunctions []string             // the functions that the last deploy had to do without
	lacks             []needs.Lack         // the warnings that have been printed
}

// loadFunctions reads the projects, and adds the regions that their rules require.
func (d *session) loadFunctions() error {
	for _, given := range d.Projects {
		p, err := project.Load(given.Dir, d.projectOptions())
		if err != nil {
			return err
		}
		f := &function{Project: given, session: d, project: p}
		if err := f.setName(p.Manifest.Name); err != nil {
			return err
		}
		d.functions = append(d.functions, f)

		if d.DefaultRegions && !d.Tour && d.InspectorPort == "" {
			d.Regions = withRequiredRegions(d.Regions, &p.Manifest.Placement)
		}
	}
	return nil
}

func (d *session) projectOptions() project.Options {
	return project.Options{Dev: true, Environment: d.Environment}
}

// setName refuses the name of another project, because each deploy would replace that project's function.
func (f *function) setName(name string) error {
	if other := f.session.functionNamed(name); other != nil && other != f {
		return fmt.Errorf("%s and %s are both named %s: set another name in the perigee.toml of one of them", other.Dir, f.Dir, name)
	}
	f.name = name
	f.proxy.setFunction(name)
	return nil
}

// functionNamed returns nil if no project of the session has the name.
func (d *session) functionNamed(name string) *function {
	for _, f := range d.functions {
		if f.name == name {
			return f
		}
	}
	return nil
}

// startProxies gives each function its own port until ctx is canceled. Host names below localhost would need only one, but
// many clients cannot resolve them.
func (d *session) startProxies(ctx context.Context) error {
	var proxies []*functionProxy
	for i, f := range d.functions {
		l, err := d.Address.listenHTTP(i, d.Port == 0)
		if err != nil {
			return err
		}
		f.proxy = d.startProxy(ctx, l, f.name)
		proxies = append(proxies, f.proxy)
	}
	d.logPrinters.Store(&proxies)
	return nil
}

// deployOrder returns each function after those that it uses, unless they form a cycle. A store must exist before another
// function can bind it, and a health check may make calls.
func (d *session) deployOrder() (order []*function) {
	visited := map[*function]bool{}
	var visit func(*function)
	visit = func(f *function) {
		if f == nil || visited[f] {
			return
		}
		visited[f] = true
		for _, name := range usedFunctions(f.project.Manifest) {
			visit(d.functionNamed(name))
		}
		order = append(order, f)
	}

	for _, f := range d.functions {
		visit(f)
	}
	return order
}

func usedFunctions(m *perigee.Manifest) []string {
	return slices.Concat(manifest.StateOwners(m), manifest.RequestedFunctions(m))
}

func (d *session) isDeployed(name string) bool {
	return d.cluster.Members()[0].View().Desired.Functions[name] != nil
}

// isUnblocked reports whether the secrets or a function that the last deploy lacked have arrived.
func (f *function) isUnblocked() bool {
	hasSecrets := f.awaitingSecrets != nil && len(f.session.unsetSecrets(f.awaitingSecrets)) == 0
	return hasSecrets || slices.ContainsFunc(f.awaitingFunctions, f.session.isDeployed)
}

// label returns the prefix for a line about a function, which a session with only one does not need.
func (d *session) label(name string) string {
	if len(d.Projects) < 2 || name == "" {
		return ""
	}
	return "[" + name + "] "
}
