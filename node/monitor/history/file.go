package history

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"unicode"

	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const (
	maxLineBytes    = 8 << 10   // several times the longest line that describe can produce
	maxJournalBytes = 256 << 20 // limit on what is read from the disk or from a peer
)

// encode returns one line for each entry.
func encode(entries []*entry) (b []byte) {
	for _, e := range entries {
		if text, err := json.Marshal(e); err == nil { // fails only for a time beyond the year 9999
			b = fmt.Appendf(b, "%08x %s\n", crc32.ChecksumIEEE(text), text)
		}
	}
	return b
}

// decode returns the valid entries in r and the number of other lines.
func decode(r io.Reader) (entries []*entry, invalid int, err error) {
	lines := bufio.NewReaderSize(io.LimitReader(r, maxJournalBytes), maxLineBytes)
	for {
		line, err := lines.ReadSlice('\n')
		if e := decodeLine(line); e != nil {
			entries = append(entries, e)
		} else if len(line) > 0 {
			invalid++
		}
		if err == io.EOF {
			return entries, invalid, nil
		}
		if err != nil && err != bufio.ErrBufferFull {
			return entries, invalid, err
		}
	}
}

// decodeLine returns nil unless the line is complete, intact and safe to print on a terminal.
func decodeLine(line []byte) *entry {
	line, complete := bytes.CutSuffix(line, []byte("\n"))
	sum, text, _ := bytes.Cut(line, []byte(" "))
	var e entry
	if !complete || string(sum) != fmt.Sprintf("%08x", crc32.ChecksumIEEE(text)) || json.Unmarshal(text, &e) != nil {
		return nil
	}
	e.KeyName, e.TargetName = "", ""
	if e.ID.IsZero() || strings.ContainsFunc(string(e.Action)+string(e.Key)+e.Function+string(e.Revision+e.Previous)+e.Target+e.Detail, unicode.IsControl) {
		return nil
	}
	return &e
}

// load reads the file. A node works without its history, so errors are only logged.
func (j *Journal) load() {
	j.loaded = true
	f, err := j.fs.Open(j.path)
	if vfs.NotExist(err) {
		j.mustRewrite = true
		return
	}
	var entries []*entry
	invalid := 0
	if err == nil {
		defer f.Close()
		entries, invalid, err = decode(f)
	}
	if j.mustRewrite = err != nil || invalid > 0; j.mustRewrite {
		j.log.Warn("part of the history is unreadable and will be copied from other nodes", "file", j.path, "lines", invalid, "err", err)
	}
	j.merge(entries)
	j.unsaved, j.linesOnDisk = nil, len(entries)
}

// save appends the new entries to the file. It rewrites the file if a fifth of its lines are obsolete.
func (j *Journal) save() (err error) {
	defer j.lock()()
	if len(j.unsaved) == 0 {
		return nil
	}
	lines := j.linesOnDisk + len(j.unsaved)
	if j.mustRewrite || lines > len(j.entries)+len(j.entries)/4 {
		lines, err = len(j.entries), vfs.Replace(j.fs, j.path, encode(j.entries))
	} else {
		err = j.appendLines(encode(j.unsaved))
	}
	j.mustRewrite = err != nil
	if err == nil {
		j.unsaved, j.linesOnDisk = nil, lines
	}
	return err
}

func (j *Journal) appendLines(b []byte) error {
	f, err := j.fs.Append(j.path)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

// Export returns the whole journal in the format of its file, for a backup.
func (j *Journal) Export() []byte {
	defer j.lock()()
	return encode(j.entries)
}
