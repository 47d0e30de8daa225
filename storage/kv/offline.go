package kv

import (
	"errors"
	"io"
	"os"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Offline is a function's data in a temporary directory. Nothing serves or maintains it, so no trigger or alarm fires.
type Offline struct {
	function string
	loader   dumpLoader
}

// NewOffline takes over a database, which is either complete or empty. Its argument is internal to Perigee.
func NewOffline(function string, db *store.DB) *Offline {
	return &Offline{function, dumpLoader{db: db}}
}

// Add loads the next part of a dump.
func (o *Offline) Add(part []byte) error { return o.loader.add(part) }

// Finish returns an error unless the parts were a whole dump.
func (o *Offline) Finish() error { return o.loader.finish() }

// DB returns the database. Its result is internal to Perigee.
func (o *Offline) DB() *store.DB { return o.loader.db }

// Stores lists the buckets, databases, blob stores and namespaces.
func (o *Offline) Stores() (list []perigee.KeptStore, err error) {
	outside := &Service{cfg: group.Config{View: func() *perigee.View { return &perigee.View{Desired: &perigee.Desired{}} }}}
	err = o.DB().View(func(tx *store.Tx) error {
		list = outside.describeTx(o.function, tx)
		return nil
	})
	return list, err
}

// Export writes one of the Stores, as Service.Export does.
func (o *Offline) Export(k perigee.KeptStore, w io.Writer) error {
	_, err := exportFrom(nil, o.DB(), k.ID, w)
	return err
}

// Dump passes the data to part, as Service.Dump does.
func (o *Offline) Dump(part func([]byte) error) error {
	return splitSnapshot(openSnapshot(o.DB()), part)
}

// Close deletes the directory.
func (o *Offline) Close() error {
	err := o.loader.close()
	o.DB().Close()
	return errors.Join(err, os.RemoveAll(o.DB().Dir()))
}

// DumpStopped is Service.Dump for a replica on the disk of a stopped node. Its argument is internal to Perigee.
func DumpStopped(c replica.StoppedCopy, part func([]byte) error) error {
	r, w := io.Pipe()
	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() { w.CloseWithError(c.View(func(tx *store.Tx) error { return tx.WriteSnapshot(w) })) })
	return splitSnapshot(r, part)
}
