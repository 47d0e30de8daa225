package selection

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// maxCachedBytes bounds the memory of a Cache. Further files are read once for each listing, and again to pack them.
const maxCachedBytes = 128 << 20

// Cache lets all listings of a project, and the packer, share one reading of each file and the search of its contents. It
// notices a file that has changed. One goroutine uses it. The zero value is ready to use, and a nil Cache keeps nothing.
type Cache struct {
	files map[string]*candidate
	bytes int
}

// Read returns the contents of a regular file of up to limit bytes. The caller must not change them.
func (c *Cache) Read(file string, limit int64) (content []byte, ok bool) {
	return c.lookUp(file, nil).read(limit)
}

// lookUp returns what is known about the present version of a file. info is the result of Lstat, or nil.
func (c *Cache) lookUp(file string, info fs.FileInfo) *candidate {
	if info == nil || info.Mode()&fs.ModeSymlink != 0 {
		info, _ = os.Stat(file) // a missing file has no contents
	}
	f := &candidate{path: file, info: info}
	if c == nil {
		return f
	}

	if known := c.files[file]; known != nil && f.isRegular() && isSameVersion(known.info, info) {
		return known
	}
	delete(c.files, file)
	if f.isRegular() && c.bytes < maxCachedBytes {
		if c.files == nil {
			c.files = map[string]*candidate{}
		}
		c.files[file], f.cache = f, c
	}
	return f
}

func isSameVersion(a, b fs.FileInfo) bool {
	return a.Size() == b.Size() && a.Mode() == b.Mode() && a.ModTime().Equal(b.ModTime())
}

// CheckedContents returns the contents of a file that s has just listed, or nil unless its checks have read and kept them.
func (s Selector) CheckedContents(e Entry) []byte {
	if s.Cache == nil {
		return nil
	}

	f := s.Cache.files[filepath.Join(s.Dir, e.Name)]
	if f == nil || int64(len(f.content)) != e.Size {
		return nil
	}
	return f.content
}

// candidate is a file or a directory that is being checked.
type candidate struct {
	path  string
	info  fs.FileInfo // describes the file, or a link's target; nil if that is missing
	cache *Cache      // nil unless it holds the candidate

	content     []byte       // nil until a check has read it
	credentials map[Use]bool // the results of Selector.isCredential
	backup      *bool        // the result of isBackup
}

func (f *candidate) isRegular() bool { return f.info != nil && f.info.Mode().IsRegular() }

// read returns the contents of a regular file of up to limit bytes.
func (f *candidate) read(limit int64) (content []byte, ok bool) {
	if !f.isRegular() || f.info.Size() > limit {
		return nil, false
	}
	if f.content != nil {
		return f.content, true
	}

	content, err := os.ReadFile(f.path)
	if err != nil {
		return nil, false // an unreadable file cannot be packed either
	}
	f.content = content
	if f.cache != nil {
		f.cache.bytes += cap(content)
	}
	return content, true
}

// isBackup reads only the beginning of a file that no other check has needed.
// It goes by content, because the dangerous backup is the one with an unexpected name.
func (f *candidate) isBackup() bool {
	switch {
	case f.backup != nil:
	case f.content != nil:
		whole := io.NewSectionReader(bytes.NewReader(f.content), 0, int64(len(f.content)))
		f.backup = new(IsBackupStream(filepath.Base(f.path), whole))
	default:
		f.backup = new(IsBackupFile(f.path))
	}
	return *f.backup
}
