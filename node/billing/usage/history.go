package usage

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// Keep is the retention period for hourly usage.
const Keep = 400 * 24 * time.Hour

// History stores hourly usage. It derives this node's usage from the growth of a Table, which costs each request one
// comparison, and it stores completed ("closed") hours received from other nodes. Closed hours are content-addressed,
// so they can be replicated without consensus.
//
// The directory has one subdirectory per node and one file per closed hour:
//
//	open                        totals at the start of the current hour, and closed hours not yet written
//	fra-1/2026-12-22T16-0f3a…   gzipped CSV; the name ends with a digest of the contents
//
// History is as durable as the Table: a killed process loses nothing, and a power failure loses only unsynced counts.
// It starts no goroutines.
type History struct {
	// MayExpire reports whether the clock can be trusted to delete old hours. It is optional. Set it before the first Save.
	MayExpire func() bool

	fs    vfs.FS
	dir   string
	node  perigee.NodeID
	table *Table

	mu          sync.Mutex // guards the fields below
	currentHour currentHourState
	dirty       bool
}

// currentHourState is the content of the file named "open".
type currentHourState struct {
	TableCreatedAt    time.Time     `json:"began"` // the table's creation time
	Hour              time.Time     `json:"hour"`
	TotalsAtHourStart []Used        `json:"sums"`   // the table's totals at the start of Hour
	ClosedHours       []encodedHour `json:"closed"` // closed hours that may not have their own files yet
}

// encodedHour is the file content of a closed hour. An hour is encoded only once, because another release might produce
// different bytes and thus a different name.
type encodedHour struct {
	Name  string `json:"name"`
	Bytes []byte `json:"bytes"`
}

const (
	currentHourFile     = "open"
	maxCurrentHourBytes = 64 << 20
)

// OpenHistory opens or creates the history in dir for the node that records its usage in t. The History is usable even
// if there is an error. The error means that the current hour's usage was lost, or may be lost if the process is killed
// before the next Save.
func OpenHistory(fsys vfs.FS, dir string, node perigee.NodeID, t *Table, now time.Time) (*History, error) {
	h := &History{fs: fsys, dir: dir, node: node, table: t}
	err := h.load()
	switch {
	case err != nil || h.currentHour.Hour.IsZero():
		h.currentHour = currentHourState{
			TableCreatedAt:    t.Began(),
			Hour:              startOfHour(now),
			TotalsAtHourStart: rowTotals(t.Rows()),
		}
		failed := h.save()
		h.dirty, err = failed != nil, errors.Join(err, failed)
	case !h.currentHour.TableCreatedAt.Equal(t.Began()): // the table was recreated, so all of its counts are new
		h.currentHour.TableCreatedAt, h.currentHour.TotalsAtHourStart = t.Began(), nil
	default:
		h.finishMerge()
	}
	t.currentHour.Store(h.currentHour.Hour.Unix())
	return h, err
}

func (h *History) load() error {
	b, err := vfs.ReadFile(h.fs, filepath.Join(h.dir, currentHourFile), maxCurrentHourBytes)
	if vfs.NotExist(err) {
		return nil
	}
	if err == nil {
		err = decodeGzipJSON(b, &h.currentHour)
	}
	if err != nil {
		return fmt.Errorf("open usage history: %w", err)
	}
	return nil
}

func decodeGzipJSON(b []byte, v any) error {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(z, maxCurrentHourBytes)) // read to EOF so that gzip verifies its checksum
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

func rowTotals(rows []Row) []Used {
	out := make([]Used, len(rows))
	for i := range rows {
		out[i] = Used{rows[i].Key, rows[i].Counts}
	}
	return out
}

// Save closes the hours that have ended and writes them to disk. Call it periodically. A failed write is retried by the
// next call.
func (h *History) Save(now time.Time) error { return h.saveHours(now, false) }

// Close is like Save, but also closes the current hour. Later usage in the same hour goes to another file.
func (h *History) Close(now time.Time) error { return h.saveHours(now, true) }

func (h *History) saveHours(now time.Time, early bool) error {
	if early {
		h.table.rotateHour(now, true)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.finalizeEndedHours(now)
	if !h.dirty {
		return nil
	}
	if err := h.save(); err != nil {
		return fmt.Errorf("save usage history: %w", err)
	}
	h.currentHour.ClosedHours, h.dirty = nil, false
	if h.MayExpire != nil && !h.MayExpire() {
		return nil
	}
	return h.deleteHoursBefore(now.Add(-Keep))
}

// finalizeEndedHours converts the table's end-of-hour snapshots into closed hours. The caller must hold h.mu.
func (h *History) finalizeEndedHours(now time.Time) {
	for _, r := range h.table.takeSnapshots(now) {
		for _, hour := range h.usageSinceLastSnapshot(&r) {
			name, b := hour.encode()
			h.currentHour.ClosedHours = append(h.currentHour.ClosedHours, encodedHour{name, b})
		}
		h.currentHour.Hour, h.currentHour.TotalsAtHourStart, h.dirty = startOfHour(r.takenAt), rowTotals(r.rows), true
	}
}

func (h *History) save() error {
	if err := h.table.Sync(); err != nil { // sync first, so that a power loss cannot leave the table's counters below the saved totals
		return err
	}
	if err := h.fs.MkdirAll(filepath.Join(h.dir, string(h.node))); err != nil {
		return err
	}
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	if err := errors.Join(json.NewEncoder(z).Encode(h.currentHour), z.Close()); err != nil {
		return err
	}
	if err := vfs.Replace(h.fs, filepath.Join(h.dir, currentHourFile), buf.Bytes()); err != nil {
		return err
	}
	for _, hour := range h.currentHour.ClosedHours {
		if err := h.writeHourFile(h.node, hour.Name, hour.Bytes); err != nil {
			return err
		}
	}
	return nil
}

// usageSinceLastSnapshot returns the usage between the previous snapshot and r, split by hour.
func (h *History) usageSinceLastSnapshot(r *hourSnapshot) []Hour {
	var out []Hour
	for start, rows := range usageSince(h.totalsAtHourStart(), r) {
		out = append(out, Hour{Node: h.node, Start: start, Read: r.takenAt, Rows: rows})
	}
	slices.SortFunc(out, func(a, b Hour) int { return a.Start.Compare(b.Start) })
	return out
}

// Own adds this node's usage in [from, to) to sums, including the current hour. It returns the start of the current
// hour.
func (h *History) Own(sums *Sums, now, from, to time.Time) (open time.Time, err error) {
	h.mu.Lock() // an hour closed concurrently would be counted twice
	defer h.mu.Unlock()
	h.finalizeEndedHours(now)
	names, err := h.Names(h.node, from, to)
	if err != nil {
		return open, err
	}
	if err := h.Add(sums, h.node, names); err != nil {
		return open, err
	}
	there := map[string]bool{}
	for _, name := range names {
		there[name] = true
	}
	for _, p := range h.currentHour.ClosedHours {
		if there[p.Name] {
			continue
		}
		hour, err := Unpack(p.Name, p.Bytes)
		if err != nil {
			return open, err
		}
		sums.add(hour, from, to)
	}
	for _, hour := range h.usageSinceLastSnapshot(&hourSnapshot{h.currentHour.Hour, now.UTC(), h.table.Rows()}) {
		sums.add(&hour, from, to)
	}
	return h.currentHour.Hour, nil
}

// Add adds the usage in a node's named hourly files to sums.
func (h *History) Add(sums *Sums, node perigee.NodeID, names []string) error {
	for _, name := range names {
		b, err := h.Read(node, name)
		if err != nil {
			return err
		}
		hour, err := Unpack(name, b)
		if err != nil { // delete the corrupt file so that a peer sends it again
			return errors.Join(err, h.fs.Remove(filepath.Join(h.dir, string(node), name)))
		}
		sums.add(hour, time.Time{}, time.Time{})
	}
	return nil
}

// Nodes lists the nodes for which hourly usage is stored.
func (h *History) Nodes() ([]perigee.NodeID, error) {
	entries, err := h.fs.ReadDir(h.dir)
	if err != nil && !vfs.NotExist(err) {
		return nil, err
	}
	var out []perigee.NodeID
	for _, e := range entries {
		if e.IsDir() {
			out = append(out, perigee.NodeID(e.Name()))
		}
	}
	return out, nil
}

// Names lists a node's closed hours that start in [from, to), oldest first. A zero to means no upper bound.
func (h *History) Names(node perigee.NodeID, from, to time.Time) ([]string, error) {
	if err := perigee.CheckLabel(string(node)); err != nil {
		return nil, fmt.Errorf("node %.60q: %w", node, err)
	}
	entries, err := h.fs.ReadDir(filepath.Join(h.dir, string(node)))
	if err != nil && !vfs.NotExist(err) {
		return nil, err
	}
	var out []string
	for _, e := range entries {
		if start, err := parseHourFileName(e.Name()); err == nil && inTimeRange(start, from, to) {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// Before reports whether the hourly usage file with this name covers an hour that started before t.
func Before(name string, t time.Time) bool {
	start, err := parseHourFileName(name)
	return err == nil && start.Before(t)
}

// Read returns the contents of a node's hourly usage file.
func (h *History) Read(node perigee.NodeID, name string) ([]byte, error) {
	if _, err := parseHourFileName(name); err != nil {
		return nil, err
	}
	if err := perigee.CheckLabel(string(node)); err != nil {
		return nil, fmt.Errorf("node %.60q: %w", node, err)
	}
	return vfs.ReadFile(h.fs, filepath.Join(h.dir, string(node), name), maxHourFileBytes)
}

// Put stores a closed hour received from another node. An existing file is left unchanged.
func (h *History) Put(node perigee.NodeID, name string, b []byte) error {
	hour, err := Unpack(name, b)
	if err != nil {
		return err
	}
	if hour.Node != node {
		return fmt.Errorf("hourly usage file %s belongs to node %.60q, not to %.60q", name, hour.Node, node)
	}
	if err := perigee.CheckLabel(string(node)); err != nil {
		return fmt.Errorf("node %.60q: %w", node, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.fs.MkdirAll(filepath.Join(h.dir, string(node))); err != nil {
		return err
	}
	return h.writeHourFile(node, name, b)
}

// writeHourFile writes the file of a closed hour unless it already exists. The caller must hold h.mu.
func (h *History) writeHourFile(node perigee.NodeID, name string, b []byte) error {
	path := filepath.Join(h.dir, string(node), name)
	if _, err := h.fs.Stat(path); err == nil {
		return nil
	}
	return vfs.Replace(h.fs, path, b)
}

// deleteHoursBefore deletes the hours that started before t.
func (h *History) deleteHoursBefore(t time.Time) error {
	nodes, err := h.Nodes()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		names, err := h.Names(node, time.Time{}, t)
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := h.fs.Remove(filepath.Join(h.dir, string(node), name)); err != nil {
				return err
			}
		}
	}
	return nil
}
