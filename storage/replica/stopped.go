package replica

import (
	"cmp"
	"errors"
	"os"

	"github.com/perigee-edge/perigee/storage/store"
)

// errKeepUnchanged rolls a transaction back.
var errKeepUnchanged = errors.New("the copy must not change")

// ListStopped returns the replicas in the Config.Dir of a stopped Host by name, and its Unused databases.
func ListStopped(dir string) (replicas map[string]Stored, unused []Stored, err error) {
	h, replicas := &Host{cfg: Config{Dir: dir}}, map[string]Stored{}
	stored, err := h.list(dirGroups)
	if errors.Is(err, os.ErrNotExist) { // it has never had state
		return replicas, nil, nil
	}
	for _, s := range stored {
		replicas[s.Name] = s
	}
	unused, errUnused := h.Unused()
	return replicas, unused, cmp.Or(err, errUnused)
}

// StoppedCopy is a replica that is not running.
type StoppedCopy struct{ Stored }

// ErrNoData means that a replica has not received its first snapshot.
var ErrNoData = errors.New("the replica has no data yet")

// View passes the contents to f, and changes nothing. Like Promote, it includes every entry in the log, because any of them
// may have been acknowledged.
func (c StoppedCopy) View(f func(*store.Tx) error) error {
	db := store.Open(c.Dir)
	defer db.Close()
	state, err := readState(db)
	if err != nil || state.Applied == 0 {
		return cmp.Or(err, ErrNoData)
	}
	err = db.Update(store.NoSync, func(tx *store.Tx) error {
		if _, err := applyRemainingLog(tx, tx, state.Applied); err != nil {
			return err
		}
		return cmp.Or(f(tx), tx.Err(), errKeepUnchanged)
	})
	if errors.Is(err, errKeepUnchanged) {
		return nil
	}
	return err
}
