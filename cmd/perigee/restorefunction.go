package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
)

// restoreTarget connects the steps of a restore to the terminal.
type restoreTarget struct {
	*restore.Cluster
	show *display.Progress
}

func (t *clusterTarget) forRestore(cmd *cobra.Command, p *admin.UserClient) restoreTarget {
	show := display.NewProgress(cmd.ErrOrStderr())
	return restoreTarget{show: show, Cluster: &restore.Cluster{
		Admin:          p,
		Via:            func(ctx context.Context, id perigee.NodeID) (*admin.UserClient, error) { return t.via(ctx, p, id) },
		MissingSecrets: remote.MissingSecrets,
		AwaitServing: func(p *admin.UserClient, function string, id perigee.RevisionID) error {
			show.ClearPending()
			return awaitServing(cmd, p, function, id, time.Minute)
		},
		Confirm: func(effect string) error {
			show.ClearPending()
			return confirmOutage(cmd, effect)
		},
		Warn: func(format string, args ...any) {
			show.ClearPending()
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", fmt.Sprintf(format, args...))
		},
		MayPublish: mayOpenAccess(cmd),
		Progress:   show.ShowPending,
		Output:     show.PrintOutput,
		Uploading:  remote.UploadProgress(show),
	}}
}

func (r *restoreCommand) restoreFunction(cmd *cobra.Command, c restoreTarget, source *restore.Source) error {
	noteExternalStores(cmd, source.Backup, r.function)
	if live := source.Machine.Cluster.Functions[r.function]; live != nil && !r.dataOnly && !source.Backup.HasState(r.function) {
		saved := source.Serving(source.Backup.Desired().Functions[r.function]) // as in a rollback, it runs on the present data
		warnings, _ := storechange.Warnings(cmd.Context(), c.Admin, &live.Live.Manifest, &saved.Manifest, time.Now())
		for _, warning := range warnings {
			c.Warn("the backup has no data of %s, and the present %s", r.function, warning)
		}
	}
	f, err := c.RestoreFunction(cmd.Context(), source, r.function, r.dataOnly)
	c.show.ClearPending()
	if f == nil {
		return err
	}
	for i, command := range f.Undo { // the JSON output has them too
		f.Undo[i] = suggest.Complete(command, func(suggest.Command) []string { return r.target.explicitSelection() })
	}
	text := describeRestored(f, source.Moment())
	if saved := source.Backup.Desired().Functions[r.function]; saved != nil && f.State != nil {
		text += restoredWorkflowNotes(&saved.Live.Manifest)
	}
	err = errors.Join(err, r.target.printResult(cmd, f, "%s", text))
	if err == nil && f.State != nil {
		if primary, err := c.Via(cmd.Context(), f.State.Node); err == nil { // other nodes may still report the replaced replicas
			r.target.reportReplication(cmd, primary, r.function, "", settleTimeout)
		}
	}
	return err
}

func describeRestored(f *restore.RestoredFunction, moment string) (text string) {
	if f.State != nil {
		text += fmt.Sprintf("restored the data of %s to %s\n", f.Function, moment)
	}
	if f.Revision != "" {
		text += fmt.Sprintf("restored the code of %s as revision %s\n", f.Function, f.Revision)
	}
	if len(f.Undo) > 0 {
		text += "to undo it: " + strings.Join(f.Undo, " && ") + "\n"
	}
	if f.State != nil && f.State.Copy != "" {
		text += "`perigee status` lists the replaced data until you delete it with `perigee state discard`\n"
	}
	return text
}

// noteExternalStores names the stores that no backup has, of one function or of all.
func noteExternalStores(cmd *cobra.Command, b *join.Backup, function string) {
	for _, fn := range b.Desired().ByName() {
		if cmp.Or(function, fn.Name) != fn.Name {
			continue
		}
		var names []string
		for _, s := range manifest.OwnStores(&fn.Live.Manifest) {
			if s.External != "" {
				names = append(names, fmt.Sprintf("%s (%s)", s, s.External))
			}
		}
		if len(names) > 0 {
			slices.Sort(names)
			fmt.Fprintf(cmd.ErrOrStderr(), "note: the backup lacks the data that %s keeps outside the nodes: %s\n", fn.Name, strings.Join(names, ", "))
		}
	}
}
