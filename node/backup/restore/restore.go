// Package restore reads a backup file or a continuous backup as a Source. It sends code and state to the running nodes that
// may store them, unpacks a function's data on the operator's machine, and verifies backups. Package join creates the first
// node of a restored cluster.
//
// A Cluster has the steps that restore a function, one store or the missing data of a running cluster.
//
// The Loader completes a restore from files whose first node is outside the residency of some functions. That data goes
// straight from the file to an allowed node and is never written anywhere else. No node can decrypt a continuous backup.
//
// The file restore.json in the first node's data directory lists the backups that are still needed, as a JSON array of
// objects with the absolute "path" of a backup and the time at which it was "made".
package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
)

// AvailableData reduces a list of needs to the data that the file contains.
func (f *Source) AvailableData(needs []admin.RestoreNeed) (offers []admin.RestoreNeed) {
	absent := func(d perigee.Digest) bool { return !f.Backup.HasBundle(d) }
	for _, n := range needs {
		n.State = n.State && f.Backup.HasState(n.Function)
		n.Bundles = slices.DeleteFunc(slices.Clone(n.Bundles), absent)
		if n.State || len(n.Bundles) > 0 {
			offers = append(offers, n)
		}
	}
	return offers
}

// Dialer connects to the restore routes of a node.
type Dialer func(context.Context, perigee.NodeID) (c *admin.Client, close func(), err error)

// Send delivers each offer that has a target node, and returns the offers that were delivered. A failure affects only
// the function concerned.
func (f *Source) Send(ctx context.Context, offers []admin.RestoreNeed, dial Dialer) (sent []admin.RestoreNeed, err error) {
	type batch struct {
		node     perigee.NodeID
		function string // the function is "" for a file, where one pass serves all
	}
	var errs []error
	batches := map[batch][]admin.RestoreNeed{}
	for _, o := range offers {
		b := batch{node: o.Node}
		if o.Node == "" {
			continue
		}
		if err := f.checkCells(o); err != nil {
			errs = append(errs, err)
			continue
		}
		if f.Offsite != nil {
			if err := f.CheckMachine(o.Function); err != nil {
				errs = append(errs, err)
				continue
			}
			b.function = o.Function
		}
		batches[b] = append(batches[b], o)
	}
	for b, offers := range batches {
		id := b.node
		d := nodeTransfer{file: f, availableData: offers, failed: map[string]error{}}
		if err := d.run(ctx, id, dial); err != nil {
			errs = append(errs, err)
			continue
		}
		for _, o := range offers {
			if err := d.failed[o.Function]; err != nil {
				errs = append(errs, fmt.Errorf("restore %s on %s: %w", o.Function, id, err))
			} else {
				sent = append(sent, o)
			}
		}
	}
	return sent, errors.Join(errs...)
}

// checkCells refuses a cell whose objects may be in another one for which the cluster has no place.
func (f *Source) checkCells(need admin.RestoreNeed) error {
	key := group.KeyNamed(need.Function)
	if key.Cell == 0 {
		return nil
	}
	for _, name := range f.Backup.Cells(key.Function) {
		if other := group.KeyNamed(name); other.Jurisdiction() == key.Jurisdiction() && !slices.Contains(need.Cells, other.Cell) {
			return fmt.Errorf("%s was not loaded, because %s also has objects in %s, which is newer than the restored state of %s: use an earlier backup, or restore all of it with `perigee restore --function %[4]s`", key, f.Path, other, key.Function)
		}
	}
	return nil
}

// nodeTransfer is the transfer from one file to one node.
type nodeTransfer struct {
	file          *Source
	client        *admin.Client
	availableData []admin.RestoreNeed
	failed        map[string]error // by function
}

// run reads the file twice. State and engines go first, because a node runs a function's health check as soon as it
// has the bundle.
func (d *nodeTransfer) run(ctx context.Context, id perigee.NodeID, dial Dialer) error {
	client, hangUp, err := dial(ctx, id)
	if err != nil {
		return err
	}
	defer hangUp()
	d.client = client
	var current *stateUpload
	finish := func(cause error) {
		if current != nil {
			d.failed[current.function], current = errors.Join(d.failed[current.function], current.finish(cause)), nil
		}
	}
	err = d.scanBackup(ctx, func(o admin.RestoreNeed) []perigee.Digest { return o.Engines }, func(function string, part []byte) error {
		if current == nil || current.function != function { // the parts of a function are consecutive
			finish(nil)
			current = d.file.startStateUpload(function, func(dump io.Reader) error { return client.RestoreState(ctx, function, dump) })
		}
		current.write(part)
		return ctx.Err()
	})
	finish(err)
	if err != nil {
		return err
	}
	return d.scanBackup(ctx, func(o admin.RestoreNeed) []perigee.Digest { return o.Bundles }, nil)
}

// scanBackup makes one pass over the file. It sends the wanted archives and passes the parts of all dumps to state.
func (d *nodeTransfer) scanBackup(ctx context.Context, wanted func(admin.RestoreNeed) []perigee.Digest, state func(string, []byte) error) error {
	var files []perigee.Digest
	var functions []string
	for _, o := range d.availableData {
		files = append(files, wanted(o)...)
		if o.State && state != nil {
			functions = append(functions, o.Function)
		}
	}
	return d.file.scan(ctx, files, functions, backupfile.Handler{
		State: state,
		Bundle: func(digest perigee.Digest, size int64, r io.Reader) error {
			var users []string
			for _, o := range d.availableData {
				if d.failed[o.Function] == nil && slices.Contains(wanted(o), digest) {
					users = append(users, o.Function)
				}
			}
			if len(users) > 0 {
				err := sendArchive(ctx, d.client, users[0], digest, size, io.TeeReader(r, d.file.meter("the code of "+users[0], size)))
				for _, function := range users {
					d.failed[function] = err
				}
			}
			return ctx.Err()
		},
	})
}
