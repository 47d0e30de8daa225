package pagedb

import (
	"context"

	"github.com/perigee-edge/perigee/storage/replica"
)

// Confirm is Wait, and also makes sure that the file's last transaction saw every write that was acknowledged before it
// began. That takes a round trip to a majority, unless the file's own commit has just proved that this node leads.
func (f *File) Confirm(ctx context.Context) error {
	_, err := f.Prove(ctx, replica.Proof{})
	return err
}

// Prove is Confirm for a request that may have a proof of leadership. The result is zero if the file has read nothing.
func (f *File) Prove(ctx context.Context, p replica.Proof) (replica.Confirmation, error) {
	f.mu.Lock()
	d, wrote := f.last, f.written != nil
	f.mu.Unlock()
	if err := f.Wait(ctx); err != nil || d == nil {
		return replica.Confirmation{}, err
	}
	if wrote {
		group, _ := d.group.Progress()
		return d.group.Committed(replica.Leadership{Group: group, Term: d.term}), nil
	}
	c, err := d.group.Prove(ctx, p)
	if term, _ := termOf(d.group); err == nil && d.term != 0 && term != d.term {
		err = replica.ErrNotLeader
	}
	if err != nil {
		return replica.Confirmation{}, aborted(err)
	}
	return c, nil
}
