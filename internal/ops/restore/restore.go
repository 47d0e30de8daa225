// Package restore sends bundles and state from a backup file to the running nodes that are allowed to store them. It
// completes a restore whose first node is outside the residency of some functions. The data goes straight from the file
// to an allowed node and is never written anywhere else.
//
// The file restore.json in the first node's data directory lists the backups that are still needed, as a JSON array of
// objects with the absolute "path" of a backup and the time at which it was "made".
package restore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/backup"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// File is a verified backup file.
type File struct {
	Path      string       `json:"path"`
	CreatedAt time.Time    `json:"made"`
	Backup    *join.Backup `json:"-"`
}

// Open reads and verifies a backup file.
func Open(path string) (*File, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	b, err := join.ReadBackup(bufio.NewReader(in))
	if err != nil {
		return nil, fmt.Errorf("verify %s: %w", path, err)
	}
	return &File{Path: abs, CreatedAt: b.Made, Backup: b}, nil
}

// AvailableData reduces a list of needs to the data that the file contains.
func (f *File) AvailableData(needs []admin.RestoreNeed) (offers []admin.RestoreNeed) {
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
func (f *File) Send(ctx context.Context, offers []admin.RestoreNeed, dial Dialer) (sent []admin.RestoreNeed, err error) {
	byNode := map[perigee.NodeID][]admin.RestoreNeed{}
	for _, o := range offers {
		if o.Node != "" {
			byNode[o.Node] = append(byNode[o.Node], o)
		}
	}
	var errs []error
	for id, offers := range byNode {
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

// nodeTransfer is the transfer from one file to one node.
type nodeTransfer struct {
	file          *File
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
			if !slices.ContainsFunc(d.availableData, func(o admin.RestoreNeed) bool { return o.State && o.Function == function }) {
				return ctx.Err()
			}
			current = startStateUpload(ctx, client, function)
		}
		current.write(part)
		return ctx.Err()
	})
	if finish(err); err != nil {
		return err
	}
	return d.scanBackup(ctx, func(o admin.RestoreNeed) []perigee.Digest { return o.Bundles }, nil)
}

// scanBackup makes one pass over the file. It sends the wanted archives and passes the parts of all dumps to state.
func (d *nodeTransfer) scanBackup(ctx context.Context, wanted func(admin.RestoreNeed) []perigee.Digest, state func(string, []byte) error) error {
	in, err := os.Open(d.file.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	return backup.Read(bufio.NewReader(in), backup.Handler{
		Head:   d.file.Backup.SameHead,
		Record: func([]byte) error { return nil },
		State:  state,
		Bundle: func(digest perigee.Digest, size int64, r io.Reader) error {
			var users []string
			for _, o := range d.availableData {
				if d.failed[o.Function] == nil && slices.Contains(wanted(o), digest) {
					users = append(users, o.Function)
				}
			}
			if len(users) > 0 {
				err := sendArchive(ctx, d.client, users[0], digest, size, r)
				for _, function := range users {
					d.failed[function] = err
				}
			}
			return ctx.Err()
		},
	})
}
