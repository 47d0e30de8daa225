package usage

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/csv"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// Hour is one node's usage during an hour. A restart or a backward clock change can produce several for the same hour.
type Hour struct {
	Node  perigee.NodeID
	Start time.Time // start of the hour
	Read  time.Time // when the counters were read
	Rows  []Used    // PeakPages is zero, because it is tracked only as an all-time maximum
}

// Used is the usage of one key during some period.
type Used struct {
	Key
	Counts
}

const (
	hourLayout       = "2006-01-02T15"
	maxHourFileBytes = 16 << 20 // uncompressed size limit; a full Table takes half of it, or a tenth compressed

	// MaxUsed is the number of rows in an hour above which rows are merged by function, region and account.
	MaxUsed = 1000
)

// encode encodes a closed hour and returns its file name, which consists of the start time and a digest of the
// content.
func (h *Hour) encode() (name string, b []byte) {
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	w := csv.NewWriter(z) // writes to an in-memory buffer cannot fail
	_ = w.Write([]string{string(h.Node), h.Start.Format(time.RFC3339), h.Read.Format(time.RFC3339Nano)})
	head := []string{"function", "revision", "region", "caller", "account"}
	for _, name := range columnNames {
		if name != "" {
			head = append(head, name)
		}
	}
	_ = w.Write(head)
	for i := range h.Rows {
		r := &h.Rows[i]
		cells := []string{r.Function, string(r.Revision), string(r.Region), r.Caller, r.Account}
		for _, n := range r.counterPointers() {
			if n != nil {
				cells = append(cells, strconv.FormatUint(*n, 10))
			}
		}
		_ = w.Write(cells)
	}
	w.Flush()
	_ = z.Close()
	return hourFileName(h.Start, buf.Bytes()), buf.Bytes()
}

func hourFileName(start time.Time, b []byte) string {
	sum := digest.Sum(b)
	return start.UTC().Format(hourLayout) + "-" + hex.EncodeToString(sum[:16])
}

// Unpack verifies a closed hour against the digest in its name and decodes it. Unknown columns from later releases are
// ignored.
func Unpack(name string, b []byte) (*Hour, error) {
	start, err := parseHourFileName(name)
	if err != nil {
		return nil, err
	}
	if hourFileName(start, b) != name {
		return nil, fmt.Errorf("read hourly usage file %s: checksum mismatch", name)
	}
	h := &Hour{Start: start}
	if err := h.decode(b); err != nil {
		return nil, fmt.Errorf("read hourly usage file %s: %w", name, err)
	}
	return h, nil
}

func (h *Hour) decode(b []byte) error {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return err
	}
	r := csv.NewReader(io.LimitReader(z, maxHourFileBytes))
	r.FieldsPerRecord, r.ReuseRecord = -1, true
	about, err := r.Read()
	if err != nil {
		return err
	}
	if len(about) != 3 {
		return fmt.Errorf("the first CSV line has %d fields, expected 3", len(about))
	}
	h.Node = perigee.NodeID(about[0])
	if h.Read, err = time.Parse(time.RFC3339Nano, about[2]); err != nil {
		return err
	}
	head, err := r.Read()
	if err != nil {
		return err
	}
	at := make([]int, len(head)) // maps each CSV column to a counter index
	for i, name := range head {
		at[i] = slices.Index(columnNames[:], name)
	}
	for {
		cells, err := r.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(cells) != len(head) || len(cells) < 5 {
			return fmt.Errorf("a row has %d fields, but the header has %d", len(cells), len(head))
		}
		row := Used{Key: Key{cells[0], perigee.RevisionID(cells[1]), perigee.Region(cells[2]), cells[3], cells[4]}}
		counts := row.counterPointers()
		for i := 5; i < len(cells); i++ {
			if at[i] < 0 || counts[at[i]] == nil {
				continue
			}
			if *counts[at[i]], err = strconv.ParseUint(cells[i], 10, 64); err != nil {
				return err
			}
		}
		h.Rows = append(h.Rows, row)
	}
}

// parseHourFileName parses the start time from the file name of a closed hour.
func parseHourFileName(name string) (time.Time, error) {
	if len(name) == len(hourLayout)+33 && name[len(hourLayout)] == '-' {
		if _, err := hex.DecodeString(name[len(hourLayout)+1:]); err == nil && strings.ToLower(name[14:]) == name[14:] {
			return time.Parse(hourLayout, name[:len(hourLayout)])
		}
	}
	return time.Time{}, fmt.Errorf("invalid hourly usage file name %.60q", name)
}

// usageSince returns each row's increase between two snapshots, grouped by hour. Usage normally belongs to the hour of
// the first snapshot. If a release without hourly history ran in between, it is assigned to the hour of the row's last
// update.
func usageSince(before map[Key]Counts, r *hourSnapshot) map[time.Time][]Used {
	there := map[Key]bool{}
	for i := range r.rows {
		there[r.rows[i].Key] = true
	}
	base := map[Key]Counts{}
	for k, c := range before {
		if !there[k] { // Fold merged this row
			k = k.keyAfterCompaction()
		}
		sum := base[k]
		sum.Plus(&c)
		base[k] = sum
	}
	out := map[time.Time][]Used{}
	for i := range r.rows {
		row := &r.rows[i]
		was, c := base[row.Key], row.Counts
		if c.hasLowerCounterThan(&was) {
			// The row was dropped as corrupt. Its counts are usable only if it was recreated during this period.
			if row.First.Before(r.hour) {
				continue
			}
			was = Counts{}
		}
		c.subtract(was)
		c.PeakPages = 0
		if c == (Counts{}) {
			continue
		}
		h := r.hour
		if last := startOfHour(row.Last); last.After(h) && last.Before(startOfHour(r.takenAt)) {
			h = last
		}
		out[h] = append(out[h], Used{row.Key, c})
	}
	for h, rows := range out {
		out[h] = mergeAndSort(rows)
	}
	return out
}

// mergeAndSort sorts rows, first merging them if there are more than MaxUsed.
func mergeAndSort(rows []Used) []Used {
	if len(rows) > MaxUsed {
		sums := map[Key]*Counts{}
		for i := range rows {
			k := Key{Function: rows[i].Function, Region: rows[i].Region, Account: rows[i].Account}
			if sums[k] == nil {
				sums[k] = &Counts{}
			}
			sums[k].Plus(&rows[i].Counts)
		}
		rows = nil
		for k, c := range sums {
			rows = append(rows, Used{k, *c})
		}
	}
	slices.SortFunc(rows, func(a, b Used) int { return a.compare(&b.Key) })
	return rows
}

func (k *Key) compare(o *Key) int {
	return cmp.Or(cmp.Compare(k.Function, o.Function), cmp.Compare(k.Revision, o.Revision), cmp.Compare(k.Region, o.Region),
		cmp.Compare(k.Caller, o.Caller), cmp.Compare(k.Account, o.Account))
}

// hasLowerCounterThan reports whether any cumulative counter is lower in c than in o.
func (c *Counts) hasLowerCounterThan(o *Counts) bool {
	from := o.counterPointers()
	for i, n := range c.counterPointers() {
		if n != nil && i != colPeakPages && *n < *from[i] {
			return true
		}
	}
	return false
}
