package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// deployAll calls deploy for each function. Where functions use each other, the first one has to do without the second, so
// it is deployed again afterwards.
func (d *session) deployAll(deploy func(*function)) {
	order := d.deployOrder()
	for _, f := range order {
		deploy(f)
	}

	for range order { // each pass can unblock one more function
		for _, f := range order {
			if f.isUnblocked() {
				deploy(f)
			}
		}
	}
}

// deploy deploys the current files. It prints any error, and the session continues.
func (f *function) deploy(ctx context.Context) {
	d := f.session
	d.deploying.Lock()
	defer d.deploying.Unlock()

	previous := f.project
	err := f.deployLatest(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	f.proxy.setDeployResult(err)

	m := f.project.Manifest
	if unset := d.unsetSecrets(m); f.project != previous && len(unset) > 0 {
		f.awaitingSecrets = m
		fmt.Fprintf(d.Stderr, "%s is waiting for the secret %s: perigee --context %s secret set %s %s --dir %s\n",
			m.Name, strings.Join(unset, ", "), d.Context, m.Name, unset[0], suggest.Quote(f.Dir))
		return
	}

	stays := "nothing is live yet"
	if s, _, ferr := d.cluster.Operator().Function(ctx, f.name); ferr == nil {
		stays = fmt.Sprintf("revision %s stays live", s.Live.ID)
	}
	if f.isInspected && !f.wasLive {
		err = fmt.Errorf("%w\nnote: --inspect runs %s on V8; if it runs only without that flag, %s", err, f.name, nativeDebuggingAdvice)
	}
	fmt.Fprintf(d.Stderr, "%v\n%s%s; fix the error and save to retry\n", err, d.label(f.name), stays)
}

func (f *function) tryDeploy(ctx context.Context) error {
	d, start := f.session, time.Now()
	f.awaitingSecrets, f.awaitingFunctions = nil, nil
	f.isCurrent = false
	p, archive, err := f.build(ctx)
	if err != nil {
		return err
	}

	m := p.Manifest
	if err := d.checkWorkerd(m); err != nil {
		return err
	}
	if m.RunsOnV8() && workerd.NeedsNetwork(m) {
		fmt.Fprintf(d.Stderr, "note: on V8 in development, the sockets of %s can reach any host; a cluster allows only those under outbound\n", m.Name)
	}

	d.skipForeignPlacement(m)
	if err := f.variables.apply(ctx, d.cluster.Operator(), p, d.Stderr); err != nil {
		if unset := d.unsetSecrets(m); d.Command != nil && len(unset) > 0 {
			return fmt.Errorf("%s needs a value for the secret %s: write it into .env or .dev.vars in %s", m.Name, strings.Join(unset, ", "), p.Dir)
		}
		return err
	}

	f.warnOfLacks(ctx, p, archive)

	// Any absent function may be the reason for a failure. After a success, only the owners of stores matter.
	f.awaitingFunctions = slices.DeleteFunc(usedFunctions(m), d.isDeployed)
	absentOwners := slices.DeleteFunc(manifest.StateOwners(m), d.isDeployed)
	f.adaptManifest(p)

	keepsStores := d.Command == nil
	if keepsStores && f.stores.awaitsLoad(m) { // a request must not see or change the empty stores
		f.proxy.setDeployResult(errors.New("the saved databases, blobs and objects are not loaded yet: try again in a moment"))
	}
	stopProgress := pipeline.ReportCompileProgress(d.Stderr, m.Source != "" && !f.wasLive)
	starting, stopWatching := f.untilEdited(ctx)
	_, s, err := remote.DeployAndWait(starting, d.cluster.Operator(), admin.DeployOptions{Rollout: placement.RolloutAll}, m, archive, remote.WaitCondition{Timeout: time.Minute}, display.NewProgress(d.Stderr))
	stopProgress()
	if wasEdited := stopWatching(); wasEdited && err != nil {
		return errEdited
	}
	if failed, ok := errors.AsType[*admin.StartError](err); ok {
		return p.OfferRuntime(errors.New(failed.Output))
	} else if err != nil {
		return err
	}

	if keepsStores {
		f.stores.load(ctx, p)
	}
	f.wasLive, f.awaitingFunctions = true, absentOwners
	f.isCurrent = true
	fmt.Fprintf(d.Stderr, "%s: revision %s is live, warm on %s, after %.1f s\n", s.Name, s.Live.ID, remote.ReplicaReadiness(s), time.Since(start).Seconds())
	f.proxy.setDeployResult(nil)
	if f.isInspected {
		d.inspector.setRevision(s.Name, s.Live.ID)
	}
	if d.addressesPrinted && !d.examplePrinted && d.PrintJSON == nil {
		d.examplePrinted = true
		fmt.Fprintf(d.Stdout, "try it:  %s\n", d.exampleCurlCommand())
	}
	return nil
}

// build builds the bundle. It records the project's name and files even if that fails.
func (f *function) build(ctx context.Context) (*project.Project, *bundle.Archive, error) {
	d := f.session
	if d.NoBuild || d.Command != nil || !comparesSources(f.project) {
		f.sources = nil
	} else {
		f.sources = cmp.Or(f.sources, &buildSources{isLog: d.isOwnOutput})
		f.sources.beginBuild(f.project)
	}

	o := d.projectOptions()
	o.History, o.Inspect = &f.history, f.isInspected
	p, archive, err := pipeline.Build(ctx, f.Dir, o, !d.NoBuild, d.Stderr)
	if f.sources != nil {
		f.sources.endBuild(cmp.Or(p, f.project), err, d.Stderr)
	}
	if p != nil {
		f.trackInputs(p)
		err = errors.Join(err, f.setName(p.Manifest.Name))
	}
	return p, archive, err
}

// adaptManifest changes the settings that do not suit a local cluster. It prints its notes until the function has been live.
func (f *function) adaptManifest(p *project.Project) {
	d, m := f.session, p.Manifest
	notes := d.Stderr
	if f.wasLive {
		notes = io.Discard
	}

	if d.inspector != nil {
		adaptToDebugger(notes, m)
	}
	servePrivateLocally(notes, m)
	f.setLocalURL(m)
	standInForOwners(notes, m, d.cluster.Members()[0].View().Desired)

	// Tests need their empty databases migrated, but an external one is not ours to change.
	if d.Command == nil || !hasOnlyOwnDatabases(m) {
		skipRelease(notes, m, d.Context)
	}
}

// setLocalURL gives a function the address of its proxy in place of that of its route, unless the owner has set one.
func (f *function) setLocalURL(m *perigee.Manifest) {
	if f.proxy == nil || f.session.RouteHost || slices.Contains(m.Secrets, manifest.URLVariable) {
		return
	}

	address := f.localURL() + strings.TrimSuffix(manifest.AddressRoute(m).Path, "/")
	env := map[string]string{manifest.URLVariable: address}
	maps.Copy(env, m.Env)
	m.Env = env
}

// unsetSecrets returns the secrets of a function that have no value.
func (d *session) unsetSecrets(m *perigee.Manifest) []string {
	return d.cluster.Members()[0].View().Desired.Unset(m)
}

// servePrivateLocally makes a private function public for `perigee dev`, whose local address could not reach it
// otherwise.
func servePrivateLocally(w io.Writer, m *perigee.Manifest) {
	if m.Private {
		fmt.Fprintf(w, "note: %s is private; `perigee dev` serves it anyway, but a deployed copy has no URL\n", m.Name)
	}
	m.Private, m.AllowedCallers = false, nil
}

// standInForOwners gives a function its own store in place of each one whose owner is not in the local cluster. Durable Objects
// need their owner's code, so they are left alone.
func standInForOwners(w io.Writer, m *perigee.Manifest, deployed *perigee.Desired) {
	manifest.RelinkStores(m, func(s *manifest.Store) {
		if s.Owner == "" || s.Kind == manifest.Objects || deployed.Functions[s.Owner] != nil {
			return
		}
		fmt.Fprintf(w, "note: %s is not deployed here, so %s gets a separate %s until it is: `perigee dev` takes both directories\n", s.Owner, m.Name, s)
		s.Owner, s.ID = "", "" // the ID would keep the owner from being deployed
	})
}

// skipRelease removes the release command. Every save is a deploy here, and a half-written migration must not reach a
// database.
func skipRelease(w io.Writer, m *perigee.Manifest, contextName string) {
	if m.Release != "" {
		run := fmt.Sprintf("perigee --context %s run %s ", contextName, m.Name)
		fmt.Fprintf(w, "note: `perigee dev` does not run the release command; to run it: %s\n", run+strings.ReplaceAll(m.Release, " && ", " && "+run))
	}
	m.Release = ""
}

// hasOnlyOwnDatabases reports whether a function has a SQL database, and cannot connect to a database server.
func hasOnlyOwnDatabases(m *perigee.Manifest) bool {
	return len(m.SQL) > 0 && !slices.ContainsFunc(m.Outbound, func(rule string) bool { return strings.HasPrefix(strings.ToLower(rule), "tcp://") })
}
