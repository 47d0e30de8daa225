package image

import (
	"archive/tar"
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

const (
	gzipMagic = "\x1f\x8b"
	zstdMagic = "\x28\xb5\x2f\xfd"
)

// layer describes a layer in the cache.
type layer struct {
	contents
	Digest perigee.Digest
	Key    perigee.Digest // see bundle.NewLayerKey
	Size   perigee.Bytes
}

// contents summarizes the tar archive of a layer.
type contents struct {
	Unpacked perigee.Bytes
	Entries  int
}

// convertLayer checks a layer and writes it with gzip compression. One that has it already keeps its bytes, so that it has
// the same digest for every user.
func convertLayer(out io.Writer, in io.Reader, want v1.Hash, limit perigee.Bytes) (contents, error) {
	buffered := bufio.NewReaderSize(in, 64<<10)
	magic, _ := buffered.Peek(len(zstdMagic)) // an error returns with the next read
	if strings.HasPrefix(string(magic), gzipMagic) {
		plain, err := gzip.NewReader(io.TeeReader(buffered, out))
		if err != nil {
			return contents{}, errDamaged(err)
		}
		return checkLayer(plain, want, limit)
	}
	var plain io.Reader = buffered
	if string(magic) == zstdMagic {
		decoder, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1))
		if err != nil {
			return contents{}, err
		}
		defer decoder.Close()
		plain = decoder
	}
	compressed := gzip.NewWriter(out)
	c, err := checkLayer(io.TeeReader(plain, compressed), want, limit)
	if err != nil {
		return c, err
	}
	return c, compressed.Close()
}

// checkLayer reads a tar archive to its end. Nodes confine a layer themselves; this check tells the author before the upload.
func checkLayer(in io.Reader, want v1.Hash, limit perigee.Bytes) (c contents, err error) {
	sum := sha256.New()
	limited := &io.LimitedReader{R: io.TeeReader(in, sum), N: int64(limit) + 1}
	archive, links := tar.NewReader(limited), map[string]bool{}
	for {
		var h *tar.Header
		h, err = archive.Next()
		if err != nil {
			break
		}
		if perigee.Bytes(h.Size) > limit-c.Unpacked {
			return c, errTooLarge(limit)
		}
		if err := checkEntry(h, links); err != nil {
			return c, err
		}
		if h.Size > 0 && selection.IsBackupStream(h.Name, archive) { // a read error returns with the next entry
			return c, fmt.Errorf("the file %.200q %s: %s, and build the image again", h.Name, selection.BackupReason, selection.BackupAdvice)
		}
		c.Entries++
		c.Unpacked += perigee.Bytes(max(0, h.Size))
	}
	if err == io.EOF {
		_, err = io.Copy(io.Discard, limited) // padding counts for the hash
	}
	switch got := fmt.Sprintf("sha256:%x", sum.Sum(nil)); {
	case limited.N == 0:
		return c, errTooLarge(limit)
	case err != nil:
		return c, errDamaged(err)
	case got != want.String():
		return c, errDamaged(fmt.Errorf("its content has the digest %s, and the image expects %s", got, want))
	}
	c.Unpacked = max(c.Unpacked, limit+1-perigee.Bytes(limited.N))
	return c, nil
}

// checkEntry rejects an entry that would be written outside the root. links holds the layer's symbolic links so far.
func checkEntry(h *tar.Header, links map[string]bool) error {
	names := []string{h.Name}
	if h.Typeflag == tar.TypeLink {
		names = append(names, h.Linkname)
	}
	for _, name := range names {
		if leavesRoot(belowRoot(name)) {
			return fmt.Errorf("the path %.200q leaves the image's root: build the image again without it", name)
		}
		for dir := path.Dir(belowRoot(name)); dir != "."; dir = path.Dir(dir) {
			if links[dir] {
				return fmt.Errorf("the path %.200q passes through the symbolic link %.200q, and so could leave the image's root: build the image again with the real path", name, dir)
			}
		}
	}
	if h.Typeflag == tar.TypeSymlink {
		links[belowRoot(h.Name)] = true
	} else {
		delete(links, belowRoot(h.Name))
	}
	return nil
}

// belowRoot cleans an entry's name. Some tools write absolute names, which start at the image's root.
func belowRoot(name string) string { return path.Clean(strings.TrimLeft(name, "/")) }

func leavesRoot(clean string) bool { return clean == ".." || strings.HasPrefix(clean, "../") }

func errDamaged(cause error) error {
	if errors.As(cause, new(cacheWriteError)) {
		return cause
	}
	return fmt.Errorf("it is damaged or incomplete (%w): try again, or build the image again", cause)
}

func errTooLarge(limit perigee.Bytes) error {
	return fmt.Errorf("it unpacks to more than %s, which no node accepts: make it smaller, or ask an operator about containers.max_image", limit)
}
