package restore

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// ImportBlobs uploads the files of a tar archive to a blob store, and returns how many it has written. undo may be nil.
func ImportBlobs(send Sender, space Space, undo *os.File, archive io.Reader) (written int, err error) {
	live := &blob.Reverter{Send: send, Undo: undo}
	if _, err := live.Size("-"); err != nil { // so that no data is sent to a node that may not have it
		return 0, err
	}
	err = withInput(archive, func(open func() io.Reader) error {
		var writes []write
		_, err := blob.ReadArchive(open(), func(r *http.Request) error {
			key, err := blob.CheckWrite(r)
			writes = append(writes, write{key, r.ContentLength})
			return err
		})
		if err != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}
		passes, err := space.plan(writes, func(w write) (int64, error) { return live.Size(w.key) })
		for ; err == nil && len(passes) > 0; passes = passes[1:] {
			err = live.Import(open(), passes[0])
		}
		return err
	})
	return live.Written + live.Deleted, err
}

// ObjectImport is one import into a class of Durable Objects.
type ObjectImport struct {
	Class string
	Size  perigee.Bytes // the declared limit of each object; 0 = the default
	Undo  *os.File      // optional
	// Export returns an archive of the present objects with a jurisdiction.
	Export func(objectid.Jurisdiction) (io.ReadCloser, error)
	// Send stores an archive, and returns the number of its objects.
	Send func(io.Reader) (int, error)
}

// Import stores the objects of an archive, and returns how many it has written.
func (o ObjectImport) Import(archive io.Reader) (written int, err error) {
	limit := max(cmp.Or(int64(o.Size), pagedb.DefaultMaxSize), 2*pagedb.PageSize) // as for a running object
	space := Space{Limit: limit, Setting: "objects." + o.Class + ".size"}
	err = withInput(archive, func(open func() io.Reader) error {
		ids := map[objectid.ID]bool{}
		err := objectdb.ReadArchive(open(), func(h *tar.Header, id objectid.ID, _ io.Reader) error {
			ids[id] = true
			if h.Size%pagedb.PageSize != 0 {
				return objectdb.InvalidArchiveEntry(h)
			}
			if err := space.Check(h.Size); err != nil {
				return fmt.Errorf("object %s: %w", id, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if o.Undo != nil {
			if err := o.save(ids); err != nil {
				return errors.Join(fmt.Errorf("nothing was written: save the present objects: %w", err), o.Undo.Truncate(0))
			}
		}
		written, err = o.Send(open())
		return err
	})
	return written, err
}

// save writes the objects with some IDs to the undo file, and changes the set. An empty entry deletes its object.
func (o ObjectImport) save(ids map[objectid.ID]bool) error {
	out, jurisdictions := tar.NewWriter(o.Undo), map[objectid.Jurisdiction]bool{}
	for id := range ids {
		jurisdictions[id.ApparentJurisdiction()] = true
	}
	for j := range jurisdictions {
		present, err := o.Export(j)
		if err != nil {
			return err
		}
		err = objectdb.ReadArchive(present, func(h *tar.Header, id objectid.ID, pages io.Reader) error {
			if !ids[id] {
				return nil
			}
			delete(ids, id)
			if err := out.WriteHeader(h); err != nil {
				return err
			}
			_, err := io.Copy(out, pages)
			return err
		})
		if err := errors.Join(err, present.Close()); err != nil {
			return err
		}
	}
	for id := range ids {
		if err := out.WriteHeader(&tar.Header{Name: id.String() + objectdb.ArchiveSuffix, Mode: 0o644}); err != nil {
			return err
		}
	}
	return errors.Join(out.Close(), o.Undo.Sync())
}
