package traffic

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// segment is a file of an Archive, which one process appends to for at most an hour:
//
//	<function>/<kind>.<jurisdiction>.<hour>.<first>.<writer>.v1
//
// No entry is later than the hour, which counts from the Unix epoch, and first is the Unix time in nanoseconds at which
// the segment begins. The records are framed like those of the statistics (files.go), and each holds an Entry.
type segment struct {
	Series
	path        string
	size        int64
	hour        int64
	first, last time.Time // no entry is later than last
}

const (
	maxSegmentBytes = 1 << 20 // unless a single write is larger
	blockBytes      = 4 << 10 // the space that a file system may waste for each file

	modTimeResolution = 2 * time.Second
)

// Series identifies entries that share their segments.
type Series struct {
	Function string
	Kind     string // KindLines, or a result of kindOf
	Within   string // the group of regions that the entries must not leave, or ""
}

// KindLines is the Series.Kind of log lines.
const KindLines = "lines"

func hourOf(t time.Time) int64 { return minuteOf(t) / 60 }

func newSegment(dir string, s Series, first, last time.Time) segment {
	name := fmt.Sprintf("%s.%s.%d.%d.%s%s", s.Kind, s.Within, hourOf(last), first.UnixNano(), newWriterID(), fileSuffix)
	return segment{Series: s, path: filepath.Join(dir, s.Function, name), hour: hourOf(last)}
}

func (g *segment) space() int64 { return g.size + blockBytes }

// listFunctions returns the functions that have a directory.
func listFunctions(dir string) (functions []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() && perigee.CheckLabel(e.Name()) == nil {
			functions = append(functions, e.Name())
		}
	}
	return functions, ignoreMissing(err)
}

// listSegments skips the files of other formats.
func listSegments(dir, function string) (segments []segment, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, function))
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), fileSuffix)
		parts := strings.Split(name, ".")
		if !ok || len(parts) != 5 {
			continue
		}
		hour, hourErr := strconv.ParseInt(parts[2], 10, 64)
		first, firstErr := strconv.ParseInt(parts[3], 10, 64)
		info, infoErr := e.Info()
		if cmp.Or(hourErr, firstErr, infoErr) != nil {
			err = cmp.Or(err, ignoreMissing(infoErr))
			continue
		}

		g := segment{
			Series: Series{Function: function, Kind: parts[0], Within: parts[1]},
			path:   filepath.Join(dir, function, e.Name()),
			size:   info.Size(),
			hour:   hour,
			first:  time.Unix(0, first),
			last:   minuteTime((hour + 1) * 60),
		}
		if written := info.ModTime().Add(modTimeResolution); written.After(g.first) && written.Before(g.last) {
			g.last = written
		}
		segments = append(segments, g)
	}
	return segments, ignoreMissing(err)
}

// removeTemporaryFiles removes what an interrupted erasure has left.
func removeTemporaryFiles(dir string) error {
	names, err := fs.Glob(os.DirFS(dir), osfile.TempPrefix+"*")
	for _, name := range names {
		err = cmp.Or(err, os.Remove(filepath.Join(dir, name)))
	}
	return err
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func appendToFile(path string, flags int, content []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|flags, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Close())
}

// Entry is a log line or a request in an Archive. It is stored as a varint for the time, followed by its strings, each
// with a length prefix.
type Entry struct {
	Time time.Time
	Host string
	ID   string // of the request
	// Fields begins with the two texts that a search looks at. A later release may only append to it. An entry without
	// fields stands for dropped entries, and has their number as its ID.
	Fields []string
}

const searchedFields = 2

func gapEntry(t time.Time, dropped int) *Entry { return &Entry{Time: t, ID: strconv.Itoa(dropped)} }

func (e *Entry) isGap() bool { return len(e.Fields) < searchedFields }

// Assign copies the fields to their variables, as far as there are both.
func (e *Entry) Assign(variables ...*string) {
	for i := range min(len(variables), len(e.Fields)) {
		*variables[i] = e.Fields[i]
	}
}

func (e *Entry) appendTo(b []byte) []byte {
	// The record is built at the end of b, and then framed behind itself and moved back.
	start := len(b)
	b = binary.AppendUvarint(b, uint64(e.Time.UnixNano()))
	b = appendBytes(appendBytes(b, e.Host), e.ID)
	for _, field := range e.Fields {
		b = appendBytes(b, field)
	}
	return slices.Delete(appendRecord(b, b[start:]), start, len(b))
}

// decode reuses e.Fields. All strings share one copy of the record.
func (e *Entry) decode(record []byte) bool {
	d, text := decoder{rest: record}, string(record)
	next := func() string {
		size := len(d.bytes())
		end := len(record) - len(d.rest)
		return text[end-size : end]
	}

	e.Time = time.Unix(0, int64(d.number()))
	e.Host = next()
	e.ID = next()
	for e.Fields = e.Fields[:0]; len(d.rest) > 0; {
		e.Fields = append(e.Fields, next())
	}
	return !d.failed
}

// eachEntry visits the entries up to the first incomplete or damaged record, and returns the bytes that they occupy. It
// reuses the Entry.
func eachEntry(content []byte, visit func(*Entry)) (size int) {
	var e Entry
	for d := (decoder{rest: content}); e.decode(d.record()); size = len(content) - len(d.rest) {
		visit(&e)
	}
	return size
}
