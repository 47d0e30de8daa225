package objectdb

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

// This file reads and divides archives of Durable Objects, which are tar files with the entry ID.sqlite for each
// object. Commands divide them by jurisdiction, and nodes by cell. The goroutines of a Splitter end with its Close.

// Servers give up on a silent upload. So a part ends when it has been idle, or before a large entry would leave it idle.
const (
	maxPartIdle     = 2 * time.Second
	largeEntryBytes = 4 << 20
)

// ArchiveSuffix follows the ID in the name of an entry.
const ArchiveSuffix = ".sqlite"

// ReadArchive calls each for the objects of an archive. Their IDs are not validated.
func ReadArchive(archive io.Reader, each func(*tar.Header, objectid.ID, io.Reader) error) error {
	for in := tar.NewReader(archive); ; {
		h, err := in.Next()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case h.Typeflag == tar.TypeDir:
			continue
		}
		id, err := objectid.Decode(strings.TrimSuffix(path.Base(h.Name), ArchiveSuffix))
		if err != nil {
			return InvalidArchiveEntry(h)
		}
		if err := each(h, id, in); err != nil {
			return err
		}
	}
}

// InvalidArchiveEntry returns the error for an entry that is not an object.
func InvalidArchiveEntry(h *tar.Header) error {
	return fmt.Errorf("the archive's entry %.100q is not an object: expected what `perigee state export` writes", h.Name)
}

// SplitArchive divides an archive by the destinations of its objects, without buffering it. It calls send concurrently, at least
// once for each destination, with an archive of its own. The result is the sum of the numbers that send returns.
func SplitArchive[D comparable](archive io.Reader, destinationOf func(objectid.ID) (D, error), send func(D, io.Reader) (int, error)) (int, error) {
	parts := NewSplitter(send)
	err := ReadArchive(archive, func(h *tar.Header, id objectid.ID, contents io.Reader) error {
		destination, err := destinationOf(id)
		if err != nil {
			return err
		}
		return parts.Add(destination, h, contents)
	})
	err = cmp.Or(err, parts.Close())
	return parts.Stored, err
}

// Splitter streams entries to their destinations. Each open part has a goroutine.
type Splitter[D comparable] struct {
	send   func(D, io.Reader) (int, error)
	open   map[D]*part
	Stored int // the sum over the parts that have ended
}

type part struct {
	pipe    *io.PipeWriter
	entries *tar.Writer
	used    time.Time

	done   chan struct{} // Closed once the results of send are in the fields below
	stored int
	err    error
}

// NewSplitter returns a Splitter that calls send as SplitArchive does.
func NewSplitter[D comparable](send func(D, io.Reader) (int, error)) *Splitter[D] {
	return &Splitter[D]{send: send, open: map[D]*part{}}
}

// Add sends an entry.
func (s *Splitter[D]) Add(destination D, h *tar.Header, contents io.Reader) error {
	if err := s.EndIdleParts(h.Size); err != nil {
		return err
	}
	p := s.open[destination]
	if p == nil {
		r, w := io.Pipe()
		p = &part{pipe: w, entries: tar.NewWriter(w), done: make(chan struct{})}
		s.open[destination] = p
		go func() {
			defer close(p.done)
			p.stored, p.err = s.send(destination, r)
			r.CloseWithError(p.err)
		}()
	}
	err := p.entries.WriteHeader(&tar.Header{Name: h.Name, Size: h.Size, Format: tar.FormatPAX, PAXRecords: h.PAXRecords})
	if err == nil {
		_, err = io.Copy(p.entries, contents)
	}
	p.used = time.Now()
	return err
}

// EndIdleParts must be called before the caller reads an entry itself.
func (s *Splitter[D]) EndIdleParts(entrySize int64) (err error) {
	for destination, p := range s.open {
		if entrySize >= largeEntryBytes || time.Since(p.used) > maxPartIdle {
			err = cmp.Or(err, s.end(destination))
		}
	}
	return err
}

// Close ends all parts, and waits for their results.
func (s *Splitter[D]) Close() (err error) {
	for destination := range s.open {
		err = cmp.Or(err, s.end(destination))
	}
	return err
}

func (s *Splitter[D]) end(destination D) error {
	p := s.open[destination]
	delete(s.open, destination)
	err := errors.Join(p.entries.Close(), p.pipe.Close()) // the receiver detects an incomplete entry
	<-p.done
	s.Stored += p.stored
	return cmp.Or(p.err, err)
}
