package objectdb

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"io"
	"iter"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/store"
)

// A share is one cell's part of an archive. It begins with an entry whose contents are a shareHeader. The entries after it
// are ordered by ID, and include sealed copies and objects that only have a row. Merging shares therefore needs neither
// memory nor disk space for their objects.
const (
	recordOwner = "PERIGEE.owner" // the object's store.Owner as JSON, if it has a row
	recordEmpty = "PERIGEE.empty" // present if the cell stores nothing else of the object
)

type shareHeader struct {
	Cell   uint16                `json:"cell"`
	Clock  uint64                `json:"clock"`
	Forked bool                  `json:"forked,omitempty"`
	Cells  *perigee.CellRegistry `json:"cells,omitempty"`
}

// WriteShare writes a cell's share of the selected objects of a namespace.
func WriteShare(w io.Writer, tx *store.Tx, namespace string, selects func(ID) bool) error {
	state, out := tx.Ownership(), tar.NewWriter(w)
	header, _ := json.Marshal(shareHeader{tx.Settings().Cell, state.Clock, state.Forked, tx.Settings().Cells}) // only strings and numbers
	if err := out.WriteHeader(&tar.Header{Name: "cell.json", Size: int64(len(header))}); err != nil {
		return err
	}
	if _, err := out.Write(header); err != nil {
		return err
	}
	for id := range knownIDs(tx, tx.Namespace(namespace)) {
		if !selects(id) {
			continue
		}
		if err := writeShared(out, tx, namespace, id); err != nil {
			return err
		}
	}
	if err := tx.Err(); err != nil {
		return err
	}
	return out.Close()
}

// knownIDs yields the objects that have a database or a row, in order. n may be nil.
func knownIDs(tx *store.Tx, n *store.Namespace) iter.Seq[ID] {
	return func(yield func(ID) bool) {
		for last := (*ID)(nil); n != nil; {
			var next *ID
			for d := range tx.Objects(n, last) {
				next = new(tx.ObjectDetails(d).ID)
				break
			}
			for o := range tx.Owners(n, last) {
				if id := o.ID(); next == nil || string(id[:]) < string(next[:]) {
					next = &id
				}
				break
			}
			if next == nil || !yield(*next) {
				return
			}
			last = next
		}
	}
}

func writeShared(out *tar.Writer, tx *store.Tx, namespace string, id ID) error {
	name, records := store.ObjectDatabase(namespace, id), map[string]string{}
	row, d := tx.Owner(name), tx.Database(name)
	if row.State != store.Unlisted {
		text, _ := json.Marshal(store.Owner{State: row.State, Epoch: row.Epoch, Directory: row.Directory}) // only numbers
		records[recordOwner] = string(text)
	}
	if row.State == store.Sealed {
		d = tx.SealedCopy(name)
	}
	if d != nil {
		return writeEntry(out, tx, d, records)
	}
	records[recordEmpty] = "true"
	return out.WriteHeader(&tar.Header{Name: formatID(id) + archiveSuffix, Format: tar.FormatPAX, PAXRecords: records})
}

// Share reads the output of WriteShare.
type Share struct {
	header shareHeader
	in     *tar.Reader
	entry  *tar.Header // the next object; nil at the end
}

// OpenShare reads the start of a share. The cell's snapshot has begun when it returns.
func OpenShare(r io.Reader) (*Share, error) {
	s := &Share{in: tar.NewReader(r)}
	if _, err := s.in.Next(); err != nil {
		return nil, err
	}
	if err := json.NewDecoder(s.in).Decode(&s.header); err != nil {
		return nil, err
	}
	if s.header.Forked {
		return nil, fmt.Errorf("cell %d has not been reconciled since a restore or a promotion: try again", s.header.Cell)
	}
	return s, nil
}

// Registry returns the cells of the function, if the share is that of cell 0.
func (s *Share) Registry() *perigee.CellRegistry { return s.header.Cells }

func (s *Share) advance() (err error) {
	if s.entry, err = s.in.Next(); err != nil && err != io.EOF {
		return fmt.Errorf("read the objects of cell %d: %w", s.header.Cell, err)
	}
	return nil
}

// MergeShares writes an archive with the latest copy of each object. The shares must have been opened under one Hold.
func MergeShares(w io.Writer, shares []*Share) error {
	out, clocks := tar.NewWriter(w), map[uint16]uint64{}
	for _, s := range shares {
		clocks[s.header.Cell] = s.header.Clock
	}
	for current := shares; ; {
		for _, s := range current {
			if err := s.advance(); err != nil {
				return err
			}
		}
		current = atLowestID(shares)
		if len(current) == 0 {
			return out.Close()
		}
		if err := copyLatest(out, current, clocks); err != nil {
			return err
		}
	}
}

func atLowestID(shares []*Share) (lowest []*Share) {
	for _, s := range shares {
		switch {
		case s.entry == nil:
		case len(lowest) == 0 || s.entry.Name < lowest[0].entry.Name:
			lowest = append(lowest[:0], s)
		case s.entry.Name == lowest[0].entry.Name:
			lowest = append(lowest, s)
		}
	}
	return lowest
}

// copyLatest chooses among the entries of one object as a restore would.
func copyLatest(out *tar.Writer, shares []*Share, clocks map[uint16]uint64) error {
	rows, winner := map[uint16]store.Owner{}, shares[0].header.Cell
	for _, s := range shares {
		if text, ok := s.entry.PAXRecords[recordOwner]; ok {
			var row store.Owner
			if err := json.Unmarshal([]byte(text), &row); err != nil {
				return err
			}
			rows[s.header.Cell] = row
		}
	}
	if len(rows) > 0 {
		winner = objectmove.LatestCopy(rows, clocks)
	}
	for _, s := range shares {
		if s.header.Cell != winner || s.entry.PAXRecords[recordEmpty] != "" {
			continue
		}
		delete(s.entry.PAXRecords, recordOwner)
		if err := out.WriteHeader(s.entry); err != nil {
			return err
		}
		_, err := io.Copy(out, s.in)
		return err
	}
	return nil
}
