package selection

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// This file recognizes the files in which Perigee saves a cluster's data, so that no deploy ships one: backup
// files, objects of a continuous backup, undo files, and archives of blobs and Durable Objects. It looks inside gzip, zstd,
// bzip2, tar and zip files. It guards against accidents, and not against an author who hides a backup.

// Reason and BackupAdvice are the parts of a message about such a file.
const (
	BackupReason = "contains a backup of Perigee data"
	BackupAdvice = "keep backups and undo files outside the project"
)

// UndoTag is the "etag" with which each record of a bucket's undo file starts. Without it, the file would look like an
// app's own JSON. The imports of all releases accept and ignore that field.
const UndoTag = "perigee-undo"

const (
	headBytes      = 512 // one tar header
	tarMagicOffset = 257

	// These limits bound the work for one file. Whatever lies beyond them is not searched.
	maxDepth         = 4 // enough for a compressed backup in a compressed archive
	maxUnpackedBytes = 1 << 30
	maxBufferBytes   = 128 << 20 // for a zstd window, or a zip file within a stream
)

// prefixes start a backup file, an object of a continuous backup and a bucket's undo file.
var prefixes = []string{"PGBAK\x00\x00", "perigee offsite v1\x00", `{"etag":"` + UndoTag + `"`}

var (
	// knownName matches what the content cannot reveal: a backup in a format without a decoder here, and the default name of
	// an undo file, which has no UndoTag if release 0.5 wrote it.
	knownName = regexp.MustCompile(`\.backup(\.tar)?\.(xz|lzma|lz|lz4|br|7z|rar|age|gpg)$|.-.+-\d{8}T\d{6}\.\d{3}\.jsonl(\.\w+)?$`)

	// objectEntry matches the entries in an archive of Durable Objects.
	objectEntry = regexp.MustCompile(`^[0-9a-f]{64}\.sqlite$`)
)

// IsBackupFile is like IsBackupIn for a path on this machine.
func IsBackupFile(file string) bool {
	return IsBackupIn(os.DirFS(filepath.Dir(file)), filepath.Base(file))
}

// IsBackupIn reports whether a regular file is or contains a backup. An unreadable file does not, and the caller fails to pack it.
func IsBackupIn(fsys fs.FS, name string) bool {
	f, err := fsys.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if at, ok := f.(io.ReaderAt); ok && err == nil {
		return IsBackupStream(name, io.NewSectionReader(at, 0, info.Size()))
	}
	return IsBackupStream(name, f)
}

// IsBackupStream is like IsBackupIn for content that can be read only once. It consumes an unspecified part of it.
func IsBackupStream(name string, content io.Reader) bool {
	s := scanner{remaining: maxUnpackedBytes}
	return s.scan(name, content, 0)
}

type scanner struct {
	remaining int64 // bytes that may still be decompressed
}

func (s *scanner) scan(name string, content io.Reader, depth int) bool {
	head := make([]byte, headBytes)
	n, _ := io.ReadFull(content, head) // a short or damaged file is judged by what it has
	startsWith := func(prefix string) bool { return bytes.HasPrefix(head[:n], []byte(prefix)) }
	whole := io.MultiReader(bytes.NewReader(head[:n]), content)
	switch {
	case slices.ContainsFunc(prefixes, startsWith), knownName.MatchString(path.Base(name)):
		return true
	case depth == maxDepth:
		return false
	case bytes.HasPrefix(head[tarMagicOffset:], []byte("ustar")):
		return s.scanTar(whole, depth+1)
	case startsWith("\x1f\x8b"):
		plain, err := gzip.NewReader(whole)
		return err == nil && s.scan(name, metered{plain, s}, depth+1)
	case startsWith("BZh"):
		return s.scan(name, metered{bzip2.NewReader(whole), s}, depth+1)
	case startsWith("\x28\xb5\x2f\xfd"):
		plain, err := zstd.NewReader(whole, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBufferBytes))
		if err != nil {
			return false
		}
		defer plain.Close()
		return s.scan(name, metered{plain, s}, depth+1)
	case startsWith("PK\x03\x04") && !isCodeArchive(name):
		if file, ok := content.(*io.SectionReader); ok {
			return s.scanZip(file, file.Size(), depth+1)
		}
		buffered, _ := io.ReadAll(io.LimitReader(whole, maxBufferBytes)) // scanZip notices a missing end
		return s.scanZip(bytes.NewReader(buffered), int64(len(buffered)), depth+1)
	}
	return false
}

// isCodeArchive spares the search of libraries, of which an image can have hundreds with thousands of entries each.
func isCodeArchive(name string) bool {
	return strings.HasSuffix(name, ".jar") || strings.HasSuffix(name, ".whl")
}

func (s *scanner) scanTar(content io.Reader, depth int) bool {
	for archive := tar.NewReader(content); ; {
		h, err := archive.Next()
		if err != nil {
			return false
		}
		for record := range h.PAXRecords {
			if strings.HasPrefix(record, "PERIGEE.") {
				return true
			}
		}
		if objectEntry.MatchString(h.Name) || s.scan(h.Name, metered{archive, s}, depth) { // a sparse entry can be of any size
			return true
		}
	}
}

func (s *scanner) scanZip(content io.ReaderAt, size int64, depth int) bool {
	archive, err := zip.NewReader(content, size)
	return err == nil && slices.ContainsFunc(archive.File, func(f *zip.File) bool {
		plain, err := f.Open()
		if err != nil {
			return false
		}
		defer plain.Close()
		return s.scan(f.Name, metered{plain, s}, depth)
	})
}

// metered ends early when its scanner has decompressed too much.
type metered struct {
	io.Reader
	scanner *scanner
}

func (m metered) Read(p []byte) (int, error) {
	if m.scanner.remaining <= 0 {
		return 0, io.EOF
	}
	n, err := m.Reader.Read(p)
	m.scanner.remaining -= int64(n)
	return n, err
}
