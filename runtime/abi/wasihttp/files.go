package wasihttp

import (
	"errors"
	"hash/fnv"
	"io"
	"io/fs"
	"math"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
)

// fileErrors maps errors to wasi:filesystem error codes. The first match wins.
var fileErrors = []struct {
	err  error
	code byte
}{
	{syscall.EBUSY, 4}, {syscall.EEXIST, 7}, {syscall.EFBIG, 8}, {syscall.EINVAL, 12}, {syscall.EISDIR, 14},
	{fs.ErrNotExist, 20}, {syscall.ENOSPC, 23}, {syscall.ENOTDIR, 24}, {syscall.ENOTEMPTY, 25}, {syscall.ENOTSUP, 27},
	{syscall.EIO, 13}, {fs.ErrPermission, 31}, {syscall.EROFS, 33}, {fs.ErrInvalid, 12},
}

// fileErrorOf returns the wasi:filesystem code for err and whether err is a known file system error.
func fileErrorOf(err error) (code byte, ok bool) {
	for _, e := range fileErrors {
		if errors.Is(err, e.err) {
			return e.code, true
		}
	}
	return 13, false // the generic error code "io"
}

// putFileResult writes the result of a function that returns nothing but an error.
func (c *Call) putFileResult(p uint64, err error) {
	c.putUint8(p, 0)
	if err != nil {
		c.putFileError(p, 1, err)
	}
}

// putFileError writes an error result at p. The payload offset, at, depends on the alignment of the success type.
func (c *Call) putFileError(p, at uint64, err error) {
	code, _ := fileErrorOf(err)
	if c.wasi3Layout {
		code = wasi3FileError(err)
	}
	c.putUint8(p, 1)
	c.putUint8(p+c.payloadOffset(at), code)
}

var fileFunctions = []hostFunction{
	{"[method]descriptor.read-via-stream", "iIi:", readViaStream},
	{"[method]descriptor.read", "iIIi:", readAt},
	{"[method]descriptor.read-directory", "ii:", readDirectory},
	{"[method]directory-entry-stream.read-directory-entry", "ii:", readDirectoryEntry},
	{"[method]descriptor.open-at", "iiiiiii:", openAt},
	{"[method]descriptor.stat", "ii:", func(c *Call, p []uint64) { c.putStat(p[1], getResource[*descriptor](c, p[0]).path, nil) }},
	{"[method]descriptor.stat-at", "iiiii:", func(c *Call, p []uint64) {
		name, err := c.resolvePath(p[0], p[2], p[3])
		c.putStat(p[4], name, err)
	}},
	{"[method]descriptor.get-flags", "ii:", func(c *Call, p []uint64) {
		d, flags := getResource[*descriptor](c, p[0]), byte(descriptorFlagRead)
		switch {
		case d.node != nil || c.databases().Has(d.path):
			flags |= descriptorFlagWrite
		case d.info.IsDir() && c.tempDir() != nil:
			flags |= descriptorFlagMutateDirectory
		}
		c.putUint8(p[1], 0)
		c.putUint8(p[1]+c.payloadOffset(1), flags)
	}},
	{"[method]descriptor.get-type", "ii:", func(c *Call, p []uint64) {
		c.putUint8(p[1], 0)
		c.putFileType(p[1]+c.payloadOffset(1), getResource[*descriptor](c, p[0]).info.Mode())
	}},
	{"[method]descriptor.is-same-object", "ii:i", func(c *Call, p []uint64) {
		same := getResource[*descriptor](c, p[0]).path == getResource[*descriptor](c, p[1]).path
		p[0] = 0
		if same {
			p[0] = 1
		}
	}},
	{"[method]descriptor.metadata-hash", "ii:", func(c *Call, p []uint64) { c.putMetadataHash(p[1], getResource[*descriptor](c, p[0]).path, nil) }},
	{"[method]descriptor.metadata-hash-at", "iiiii:", func(c *Call, p []uint64) {
		name, err := c.resolvePath(p[0], p[2], p[3])
		c.putMetadataHash(p[4], name, err)
	}},
	{"[method]descriptor.readlink-at", "iiii:", func(c *Call, p []uint64) { c.putFileError(p[3], 4, syscall.EINVAL) }}, // there are no links
	{"[method]descriptor.advise", "iIIii:", returnNoneOrOK},
	{"[method]descriptor.sync", "ii:", returnNoneOrOK},
	{"[method]descriptor.sync-data", "ii:", returnNoneOrOK},
	{"filesystem-error-code", "ii:", func(c *Call, p []uint64) {
		c.putUint8(p[1], 0)
		if code, ok := fileErrorOf(getResource[error](c, p[0])); ok {
			c.putUint8(p[1], 1)
			c.putUint8(p[1]+1, code)
		}
	}},
	{"[resource-drop]descriptor", "i:", dropResource},
	{"[resource-drop]directory-entry-stream", "i:", dropResource},

	{"[method]descriptor.write-via-stream", "iIi:", func(c *Call, p []uint64) { c.openWriteStream(p[0], p[2], int64(min(p[1], maxFileOffset))) }},
	{"[method]descriptor.append-via-stream", "ii:", func(c *Call, p []uint64) { c.openWriteStream(p[0], p[1], appendOffsetSentinel) }},
	{"[method]descriptor.write", "iiiIi:", func(c *Call, p []uint64) {
		d, n, err := getResource[*descriptor](c, p[0]), 0, error(syscall.EROFS)
		if d.node != nil {
			n, err = c.tempDir().Write(d.node, c.Read(c.mod, uint32(p[1]), uint32(p[2])), int64(min(p[3], maxFileOffset)))
		} else if c.databases().Has(d.path) {
			n, err = int(p[2]), c.databases().WriteAt(d.path, c.Read(c.mod, uint32(p[1]), uint32(p[2])), int64(min(p[3], maxFileOffset)))
		}
		if err != nil {
			c.putFileError(p[4], 8, err)
			return
		}
		c.putUint8(p[4], 0)
		c.putUint64(p[4]+8, uint64(n))
	}},
	{"[method]descriptor.set-size", "iIi:", func(c *Call, p []uint64) {
		d, err := getResource[*descriptor](c, p[0]), error(syscall.EROFS)
		if d.node != nil {
			err = c.tempDir().Resize(d.node, int64(min(p[1], maxFileOffset)))
		} else if c.databases().Has(d.path) {
			err = c.databases().Truncate(d.path, int64(min(p[1], maxFileOffset)))
		}
		c.putFileResult(p[2], err)
	}},
	{"[method]descriptor.set-times", "iiIiiIii:", func(c *Call, p []uint64) {
		c.putFileResult(p[7], c.setModified(getResource[*descriptor](c, p[0]).path, p[4:7]))
	}},
	{"[method]descriptor.set-times-at", "iiiiiIiiIii:", func(c *Call, p []uint64) {
		name, err := c.resolvePath(p[0], p[2], p[3])
		if err == nil {
			err = c.setModified(name, p[7:10])
		}
		c.putFileResult(p[10], err)
	}},
	{"[method]descriptor.create-directory-at", "iiii:", pathOperation(func(t *tempdir.Dir, name string) error { return t.Add(name, tempdir.NewDir()) }, (*sqlfile.FS).Mkdir)},
	{"[method]descriptor.remove-directory-at", "iiii:", pathOperation((*tempdir.Dir).Remove, (*sqlfile.FS).Remove)},
	{"[method]descriptor.unlink-file-at", "iiii:", pathOperation((*tempdir.Dir).Remove, (*sqlfile.FS).Remove)},
	{"[method]descriptor.rename-at", "iiiiiii:", func(c *Call, p []uint64) {
		from, err := c.resolvePath(p[0], p[1], p[2])
		to, err2 := c.resolvePath(p[3], p[4], p[5])
		if err = errors.Join(err, err2); err == nil {
			err = syscall.EROFS
			if c.tempDir().Has(from) && c.tempDir().Has(to) && !c.databases().Has(to) {
				err = c.tempDir().Rename(from, to)
			}
		}
		c.putFileResult(p[6], err)
	}},
	{"[method]descriptor.link-at", "iiiiiiii:", func(c *Call, p []uint64) { c.putFileResult(p[7], syscall.ENOTSUP) }},
	{"[method]descriptor.symlink-at", "iiiiii:", func(c *Call, p []uint64) { c.putFileResult(p[5], syscall.ENOTSUP) }},
}

// maxFileOffset exceeds the size of any file, and leaves room to add a length.
const maxFileOffset = 1 << 62

// pathOperation builds a host function (directory, path) that applies to paths in /tmp and to database files. It returns
// EROFS for others.
func pathOperation(inTemp func(*tempdir.Dir, string) error, inDatabases func(*sqlfile.FS, string) error) func(c *Call, p []uint64) {
	return func(c *Call, p []uint64) {
		name, err := c.resolvePath(p[0], p[1], p[2])
		switch {
		case err != nil:
		case c.databases().Has(name):
			err = inDatabases(c.databases(), name)
		case c.tempDir().Has(name):
			err = inTemp(c.tempDir(), name)
		default:
			err = syscall.EROFS
		}
		c.putFileResult(p[3], err)
	}
}

// descriptor is an open file or directory. Outside /tmp it is stateless, because the file is reopened for each read or
// stream, so it can be saved with a memory snapshot.
type descriptor struct {
	path string // path in fs.FS form
	info fs.FileInfo
	node *tempdir.Node // set for files in /tmp
}

func (d *descriptor) drop(c *Call) {
	if d.node != nil {
		c.tempDir().Close(d.node)
	}
}

// The types of files.
const (
	typeUnknown   = 0
	typeDirectory = 3
	typeRegular   = 6
)

func (c *Call) putFileType(at uint64, mode fs.FileMode) {
	switch {
	case c.wasi3Layout:
		c.putWASI3FileType(at, mode)
	case mode.IsDir():
		c.putUint8(at, typeDirectory)
	case mode.IsRegular():
		c.putUint8(at, typeRegular)
	default:
		c.putUint8(at, typeUnknown)
	}
}

// tempDir returns the writable /tmp directory, or nil if it is disabled or the bundle contains its own.
func (c *Call) tempDir() *tempdir.Dir {
	if c.config.Temp != nil && !c.tempDirInitialized {
		c.cachedTempDir = tempdir.Beside(c.config.Files, c.config.Temp)
		c.tempDirInitialized = true
	}
	return c.cachedTempDir
}

// stat returns information about a file in the bundle, in /tmp or of a database.
func (c *Call) stat(name string) (fs.FileInfo, error) {
	if c.databases().Has(name) {
		size, err := c.databases().Size(name)
		return databaseInfo{name, size, 0o600}, err
	}
	if !c.tempDir().Has(name) {
		info, err := fs.Stat(c.config.Files, name)
		if errors.Is(err, fs.ErrNotExist) && c.databases().IsParent(name) {
			return databaseInfo{name, 0, fs.ModeDir | 0o700}, nil
		}
		return info, err
	}
	n, err := c.tempDir().Find(name)
	if err != nil {
		return nil, err
	}
	return tempdir.Named(n, name), nil
}

// setModified applies a new-timestamp (case, seconds, nanoseconds) to a file in /tmp. Access times are not stored.
func (c *Call) setModified(name string, timestamp []uint64) error {
	const now, given = 1, 2
	if !c.tempDir().Has(name) {
		return syscall.EROFS
	}
	n, err := c.tempDir().Find(name)
	switch kind := byte(timestamp[0]); {
	case err != nil:
	case kind == now:
		n.SetModTime(time.Now())
	case kind == given:
		n.SetModTime(time.Unix(int64(timestamp[1]), int64(timestamp[2])))
	}
	return err
}

func getDirectories(c *Call, p []uint64) {
	if c.config.Files == nil {
		c.putArray(p[0], 0, 12, 4)
		return
	}
	info, err := fs.Stat(c.config.Files, ".")
	c.Must(err)
	at := c.putArray(p[0], 1, 12, 4)
	c.putUint32(at, c.addResource(&descriptor{path: ".", info: info}))
	putList(c, at+4, "/")
}

// resolvePath joins a guest path to a directory handle. The result cannot escape the guest's file system.
func (c *Call) resolvePath(dir, p, n uint64) (string, error) {
	d, name := getResource[*descriptor](c, dir), c.readString(p, n)
	full := path.Join(d.path, name)
	switch {
	case !d.info.IsDir():
		return "", syscall.ENOTDIR
	case name == "":
		return "", fs.ErrNotExist
	case strings.HasPrefix(name, "/"), !fs.ValidPath(full):
		return "", fs.ErrPermission
	}
	return full, nil
}

// Supported open flags and descriptor flags.
const (
	openCreate    = 1
	openDirectory = 2
	openExclusive = 4
	openTruncate  = 8

	descriptorFlagRead            = 1
	descriptorFlagWrite           = 2
	descriptorFlagMutateDirectory = 32
)

// openAt implements descriptor.open-at(directory, path flags, path, open flags, descriptor flags).
func openAt(c *Call, p []uint64) {
	name, err := c.resolvePath(p[0], p[2], p[3])
	var d *descriptor
	if err == nil {
		d, err = c.openPath(name, p[4], p[5])
	}
	if err != nil {
		c.putFileError(p[6], 4, err)
		return
	}
	c.putHandle(p[6], d)
}

func (c *Call) openPath(name string, flags, access uint64) (*descriptor, error) {
	if c.databases().Has(name) {
		return &descriptor{path: name, info: databaseInfo{path: name}}, c.databases().Open(name, flags&openCreate != 0)
	}
	info, err := c.stat(name)
	inTemp := c.tempDir().Has(name)
	writes := access&descriptorFlagWrite != 0 || flags&openTruncate != 0
	switch {
	case inTemp && flags&openCreate != 0 && errors.Is(err, fs.ErrNotExist):
		n := &tempdir.Node{}
		if err := c.tempDir().Add(name, n); err != nil {
			return nil, err
		}
		info = tempdir.Named(n, name)
	case flags&openCreate != 0 && errors.Is(err, fs.ErrNotExist):
		return nil, syscall.EROFS
	case err != nil:
		return nil, err
	case flags&openCreate != 0 && flags&openExclusive != 0:
		return nil, syscall.EEXIST
	case flags&openDirectory != 0 && !info.IsDir():
		return nil, syscall.ENOTDIR
	case info.IsDir() && writes:
		return nil, syscall.EISDIR
	case writes && !inTemp:
		return nil, syscall.EROFS
	}
	d := &descriptor{path: name, info: info}
	if f, ok := info.(tempdir.File); ok && !info.IsDir() {
		d.node = f.Node
		c.tempDir().Open(d.node)
		if flags&openTruncate != 0 {
			return d, c.tempDir().Resize(d.node, 0)
		}
	}
	return d, nil
}

func (c *Call) putStat(p uint64, name string, err error) {
	var info fs.FileInfo
	if err == nil {
		info, err = c.stat(name)
	}
	if err != nil {
		c.putFileError(p, 8, err)
		return
	}
	c.putUint8(p, 0)
	c.putFileType(p+8, info.Mode())
	if c.wasi3Layout {
		p += 8 // the type is that much larger
	}
	c.putUint64(p+16, 1) // link count
	c.putUint64(p+24, uint64(info.Size()))
	modified := info.ModTime()
	if !modified.After(time.Unix(0, 0)) {
		modified = c.config.Modified
	}
	for _, at := range []uint64{32, 56, 80} { // atime, mtime, ctime
		c.putUint8(p+at, 0)
		if modified.After(time.Unix(0, 0)) {
			c.putUint8(p+at, 1)
			c.putTime(p+at+8, modified)
		}
	}
}

// putMetadataHash writes a file's metadata hash, which is derived from its path.
func (c *Call) putMetadataHash(p uint64, name string, err error) {
	if err == nil {
		_, err = c.stat(name)
	}
	if err != nil {
		c.putFileError(p, 8, err)
		return
	}
	h := fnv.New128a()
	_, _ = io.WriteString(h, name)
	sum := h.Sum(nil)
	c.putUint8(p, 0)
	c.putUint64(p+8, littleEndian.Uint64(sum))
	c.putUint64(p+16, littleEndian.Uint64(sum[8:]))
}

// tempFileWriter is an output-stream to a file in /tmp.
type tempFileWriter struct {
	node   *tempdir.Node
	offset int64 // write offset, or appendOffsetSentinel to append
}

const appendOffsetSentinel = -1

func (w *tempFileWriter) ready() pollEvent { return pollEvent{} }
func (w *tempFileWriter) freeBytes() int   { return 1 << 20 }

func (w *tempFileWriter) write(c *Call, b []byte) error {
	at := w.offset
	if at == appendOffsetSentinel {
		at = w.node.Size()
	}
	n, err := c.tempDir().Write(w.node, b, at)
	if err == nil && n < len(b) {
		err = syscall.ENOSPC
	}
	if w.offset != appendOffsetSentinel {
		w.offset += int64(n)
	}
	return err
}

func (c *Call) openWriteStream(handle, result uint64, at int64) {
	out, err := c.fileWriter(getResource[*descriptor](c, handle), at)
	if err != nil {
		c.putFileError(result, 4, err)
		return
	}
	c.putHandle(result, out)
}

func (c *Call) fileWriter(d *descriptor, at int64) (outputStream, error) {
	switch {
	case c.databases().Has(d.path) && at != appendOffsetSentinel:
		return &databaseWriter{d.path, at}, nil
	case d.node == nil:
		return nil, syscall.EROFS
	}
	return &tempFileWriter{d.node, at}, nil
}

// fileInputStream is an input-stream that reads a file from an offset.
type fileInputStream struct {
	io.Reader // nil until the first read if the stream comes from StartFiles
	source    descriptor
	offset    uint64
	closer    io.Closer // nil if there is nothing to close
}

func (f *fileInputStream) ready() pollEvent { return pollEvent{} }

func (f *fileInputStream) read(c *Call, n int) ([]byte, error) {
	if f.Reader == nil {
		opened, err := c.openAtOffset(&f.source, f.offset)
		if err != nil {
			return nil, err
		}
		*f = *opened
	}
	b := make([]byte, n)
	n, err := f.Read(b)
	f.offset += uint64(n)
	if n > 0 {
		err = nil
	}
	return b[:n], err
}

func (f *fileInputStream) drop(*Call) {
	if f.closer != nil {
		_ = f.closer.Close() // there are no writes to flush
	}
}

func (c *Call) openAtOffset(d *descriptor, offset uint64) (*fileInputStream, error) {
	at := int64(min(offset, math.MaxInt64))
	switch {
	case d.info.IsDir():
		return nil, syscall.EISDIR
	case d.node != nil:
		return &fileInputStream{
			Reader: io.NewSectionReader(tempdir.Named(d.node, d.path), at, math.MaxInt64-at),
			source: *d,
			offset: offset,
		}, nil
	case c.databases().Has(d.path):
		return &fileInputStream{Reader: &databaseReader{c.databases(), d.path, at}, source: *d, offset: offset}, nil
	}
	f, err := c.config.Files.Open(d.path)
	if err != nil {
		return nil, err
	}
	if s, ok := f.(io.Seeker); ok {
		_, err = s.Seek(at, io.SeekStart)
	} else {
		_, err = io.CopyN(io.Discard, f, at)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		f.Close()
		return nil, err
	}
	return &fileInputStream{Reader: f, source: *d, offset: offset, closer: f}, nil
}

func readViaStream(c *Call, p []uint64) {
	f, err := c.openAtOffset(getResource[*descriptor](c, p[0]), p[1])
	if err != nil {
		c.putFileError(p[2], 4, err)
		return
	}
	c.putHandle(p[2], f)
}

// readAt (file, length, offset) returns the data and an EOF flag.
func readAt(c *Call, p []uint64) {
	f, err := c.openAtOffset(getResource[*descriptor](c, p[0]), p[2])
	var b []byte
	if err == nil {
		b, err = f.read(c, int(min(p[1], maxChunkBytes)))
		f.drop(c)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		c.putFileError(p[3], 4, err)
		return
	}
	end := byte(0)
	if err != nil {
		end = 1
	}
	c.putUint8(p[3], 0)
	putList(c, p[3]+4, b)
	c.putUint8(p[3]+12, end)
}

// dirEntryStream holds the remaining entries of a directory-entry-stream.
type dirEntryStream struct{ list []fs.DirEntry }

func (c *Call) listDirectory(d *descriptor) (list []fs.DirEntry, err error) {
	switch {
	case !d.info.IsDir():
		err = syscall.ENOTDIR
	case c.tempDir().Has(d.path):
		list, err = c.tempDir().List(d.path)
	default:
		list, err = fs.ReadDir(c.config.Files, d.path)
		if d.path == "." && c.tempDir() != nil {
			list = append(list, c.tempDir().Entry())
		} else if errors.Is(err, fs.ErrNotExist) && c.databases().IsParent(d.path) {
			err = c.databases().ListParent(d.path)
		}
	}
	return list, err
}

func readDirectory(c *Call, p []uint64) {
	list, err := c.listDirectory(getResource[*descriptor](c, p[0]))
	if err != nil {
		c.putFileError(p[1], 4, err)
		return
	}
	c.putHandle(p[1], &dirEntryStream{list})
}

func readDirectoryEntry(c *Call, p []uint64) {
	e := getResource[*dirEntryStream](c, p[0])
	c.putUint8(p[1], 0)
	c.putUint8(p[1]+4, 0)
	if len(e.list) == 0 {
		return
	}
	first := e.list[0]
	e.list = e.list[1:]
	c.putUint8(p[1]+4, 1)
	c.putFileType(p[1]+8, first.Type())
	putList(c, p[1]+12, first.Name())
}
