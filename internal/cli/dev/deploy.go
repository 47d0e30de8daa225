package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// deploy deploys the current files. It prints any error, and the session continues.
func (d *session) deploy(ctx context.Context) {
	d.awaitingSecrets = nil
	previous := d.project
	err := d.tryDeploy(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	d.proxy.setDeployResult(err)
	if m := d.project.Manifest; d.project != previous && len(d.unsetSecrets(m)) > 0 {
		d.awaitingSecrets = m
		fmt.Fprintf(d.Stderr, "%s is waiting for the secret %s: perigee --context dev secret set %s %s --dir %s\n", m.Name, strings.Join(d.unsetSecrets(m), ", "), m.Name, d.unsetSecrets(m)[0], suggest.Quote(d.Dir))
		return
	}
	stays := "nothing is live yet"
	if s, _, ferr := d.cluster.Operator().Function(ctx, d.functionName); ferr == nil {
		stays = fmt.Sprintf("revision %s stays live", s.Live.ID)
	}
	fmt.Fprintf(d.Stderr, "%v\n%s; fix the error and save to retry\n", err, stays)
}

func (d *session) tryDeploy(ctx context.Context) error {
	start := time.Now()
	unlock := lockProject(ctx, d.project.Dir)
	p, archive, err := pipeline.Build(ctx, d.Dir, project.Options{Dev: true, Environment: d.Environment}, true, d.Stderr)
	unlock()
	if p != nil {
		d.trackInputs(p)
		d.functionName = p.Manifest.Name
		d.proxy.setFunction(p.Manifest.Name)
	}
	if err != nil {
		return err
	}
	m := p.Manifest
	if err := d.checkWorkerd(m); err != nil {
		return err
	}
	d.skipForeignPlacement(m)
	if err := d.variables.apply(ctx, d.cluster.Operator(), p, d.Stderr); err != nil {
		if unset := d.unsetSecrets(m); d.Command != nil && len(unset) > 0 {
			return fmt.Errorf("%s needs a value for the secret %s: write it into .env or .dev.vars in %s", m.Name, strings.Join(unset, ", "), p.Dir)
		}
		return err
	}
	servePrivateLocally(d.Stderr, m, !d.examplePrinted)
	standInForOwners(d.Stderr, m, d.cluster.Members()[0].View().Desired, !d.examplePrinted)
	if notice := p.IsolationNotice(); notice != "" && !d.examplePrinted {
		fmt.Fprintf(d.Stderr, "note: %s\n", notice)
	}
	if d.Command == nil || !hasOnlyOwnDatabases(m) { // tests need their empty databases migrated, but an external one is not ours to change
		skipRelease(d.Stderr, m, !d.examplePrinted)
	}
	keepsStores := d.Command == nil
	if keepsStores && d.stores.awaitsLoad(m) { // a request must not see or change the empty stores
		d.proxy.setDeployResult(errors.New("the saved databases, blobs and objects are not loaded yet: try again in a moment"))
	}
	stopProgress := pipeline.ReportCompileProgress(d.Stderr, m.Source != "" && !d.examplePrinted)
	_, s, err := remote.DeployAndWait(ctx, d.cluster.Operator(), admin.DeployOptions{Rollout: placement.RolloutAll}, m, archive, remote.WaitCondition{Timeout: time.Minute}, display.NewProgress(d.Stderr))
	stopProgress()
	if failed, ok := errors.AsType[*admin.StartError](err); ok {
		return errors.New(failed.Output)
	} else if err != nil {
		return err
	}
	if keepsStores {
		d.stores.load(ctx, p)
	}
	fmt.Fprintf(d.Stderr, "%s: revision %s is live, warm on %s, after %.1f s\n", s.Name, s.Live.ID, remote.ReplicaReadiness(s), time.Since(start).Seconds())
	d.proxy.setDeployResult(nil)
	if d.addressesPrinted && !d.examplePrinted && d.PrintJSON == nil {
		d.examplePrinted = true
		fmt.Fprintf(d.Stdout, "try it:  %s\n", d.exampleCurlCommand())
	}
	return nil
}

// unsetSecrets returns the secrets of a function that have no value.
func (d *session) unsetSecrets(m *perigee.Manifest) []string {
	return d.cluster.Members()[0].View().Desired.Unset(m)
}

// servePrivateLocally makes a private function public for `perigee dev`, whose local address could not reach it
// otherwise. It prints a note if announce is set.
func servePrivateLocally(w io.Writer, m *perigee.Manifest, announce bool) {
	if m.Private && announce {
		fmt.Fprintf(w, "note: %s is private; `perigee dev` serves it anyway, but a deployed copy has no URL\n", m.Name)
	}
	m.Private, m.AllowedCallers = false, nil
}

// standInForOwners gives a function its own store in place of each one whose owner is not in the local cluster. Durable Objects
// need their owner's code, so they are left alone. It prints a note if announce is set.
func standInForOwners(w io.Writer, m *perigee.Manifest, deployed *perigee.Desired, announce bool) {
	storekind.Relink(m, func(s *storekind.Store) {
		if s.Owner == "" || s.Kind == storekind.Objects || deployed.Functions[s.Owner] != nil {
			return
		}
		if announce {
			fmt.Fprintf(w, "note: %s is not deployed here, so %s gets a separate %s; to share it, run `perigee --context dev deploy` in the directory of %[1]s, and save a file of %[2]s\n", s.Owner, m.Name, s)
		}
		s.Owner, s.ID = "", "" // the ID would keep the owner from being deployed
	})
}

// skipRelease removes the release command. Every save is a deploy here, and a half-written migration must not reach a
// database. It prints a note if announce is set.
func skipRelease(w io.Writer, m *perigee.Manifest, announce bool) {
	if m.Release != "" && announce {
		fmt.Fprintf(w, "note: `perigee dev` does not run the release command; to run it: perigee --context dev run %s %s\n",
			m.Name, strings.ReplaceAll(m.Release, " && ", " && perigee --context dev run "+m.Name+" "))
	}
	m.Release = ""
}

// hasOnlyOwnDatabases reports whether a function has a SQL database, and cannot connect to a database server.
func hasOnlyOwnDatabases(m *perigee.Manifest) bool {
	return len(m.SQL) > 0 && !slices.ContainsFunc(m.Outbound, func(rule string) bool { return strings.HasPrefix(strings.ToLower(rule), "tcp://") })
}
