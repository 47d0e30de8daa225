// Package zoneinfo exposes the host's time zones to guests as TZif files (RFC 9636) under /usr/share/zoneinfo. Go's
// time package has no default zone directory under WASI, so package guest configures this one.
//
// Each file is generated from the time package on first use and then cached. There are about 600, of a few KiB each.
// The package starts no goroutines and is safe for concurrent use.
package zoneinfo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for machines that have no zones, like containers
)

const zoneinfoDir = "usr/share/zoneinfo"

// Files adds the time zone files to a function's file system. The function's own files take precedence.
func Files(own fs.FS) fs.FS { return filesWithZones{own} }

type filesWithZones struct{ functionFiles fs.FS }

// Open implements fs.FS.
func (f filesWithZones) Open(name string) (fs.File, error) {
	file, err := f.functionFiles.Open(name)
	if !errors.Is(err, fs.ErrNotExist) {
		return file, err
	}
	if zone, ok := strings.CutPrefix(name, zoneinfoDir+"/"); ok && fs.ValidPath(name) {
		if b := loadTZif(zone); b != nil {
			return &zoneFile{Reader: bytes.NewReader(b), name: path.Base(zone)}, nil
		}
	}
	if isDirectory(name) {
		return zoneDirectoryTree().Open(name)
	}
	return nil, err
}

var tzifCache sync.Map // TZif data by zone name

// loadTZif returns a zone's TZif data, or nil if the zone is unknown.
func loadTZif(name string) []byte {
	if b, ok := tzifCache.Load(name); ok {
		return b.([]byte)
	}
	loc, err := time.LoadLocation(name)
	if err != nil || loc == time.Local {
		return nil
	}
	b := encodeTZif(loc)
	tzifCache.Store(name, b)
	return b
}

// The range of years for which transitions are encoded. The last offset stays in effect afterwards.
const firstTransitionYear, lastTransitionYear = 1800, 2100

// localTimeType is the offset and abbreviation in effect between two transitions.
type localTimeType struct {
	offset int // seconds east of UTC
	isDST  bool
	name   string
}

// encodeTZif writes a zone as TZif, version 2.
func encodeTZif(loc *time.Location) []byte {
	var kinds []localTimeType
	var at []int64
	var which []byte
	for t := time.Date(firstTransitionYear, 1, 1, 0, 0, 0, 0, time.UTC).In(loc); t.Year() <= lastTransitionYear; {
		name, offset := t.Zone()
		i := slices.Index(kinds, localTimeType{offset, t.IsDST(), name})
		if i < 0 {
			i = len(kinds)
			kinds = append(kinds, localTimeType{offset, t.IsDST(), name})
		}
		if len(kinds) > 1 && (len(which) == 0 || int(which[len(which)-1]) != i) { // type 0 applies before the first transition
			at, which = append(at, t.Unix()), append(which, byte(i))
		}
		_, end := t.ZoneBounds()
		if end.IsZero() {
			break
		}
		if !end.After(t) { // ZoneBounds does not advance on the last day of a leap year
			end = t.Add(24 * time.Hour)
		}
		t = end
	}

	var types, names []byte
	for _, k := range kinds {
		i := bytes.Index(names, append([]byte(k.name), 0))
		if i < 0 {
			i = len(names)
			names = append(append(names, k.name...), 0)
		}
		types = binary.BigEndian.AppendUint32(types, uint32(int32(k.offset)))
		types = append(types, 0, byte(i))
		if k.isDST {
			types[len(types)-2] = 1
		}
	}
	b := tzifHeader(0, 1, 1) // minimal version 1 block: UTC only
	b = append(b, 0, 0, 0, 0, 0, 0, 0)
	b = append(b, tzifHeader(len(at), len(kinds), len(names))...)
	for _, t := range at {
		b = binary.BigEndian.AppendUint64(b, uint64(t))
	}
	b = append(append(append(b, which...), types...), names...)
	return append(b, "\n\n"...) // empty footer: no rule after the last transition
}

// tzifHeader returns a TZif header with the given counts of transitions, time types and abbreviation bytes.
func tzifHeader(changes, kinds, names int) []byte {
	b := append([]byte("TZif2"), make([]byte, 15)...)
	for _, n := range []int{0, 0, 0, changes, kinds, names} {
		b = binary.BigEndian.AppendUint32(b, uint32(n))
	}
	return b
}

// zoneFile is an open file.
type zoneFile struct {
	*bytes.Reader
	name string
}

func (f *zoneFile) Stat() (fs.FileInfo, error) { return f, nil }
func (f *zoneFile) Close() error               { return nil }
func (f *zoneFile) Name() string               { return f.name }
func (f *zoneFile) Mode() fs.FileMode          { return 0o444 }
func (f *zoneFile) ModTime() time.Time         { return time.Time{} }
func (f *zoneFile) IsDir() bool                { return false }
func (f *zoneFile) Sys() any                   { return nil }
