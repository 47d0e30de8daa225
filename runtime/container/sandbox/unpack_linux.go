package sandbox

import (
	"archive/tar"
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/moby/go-archive"
	"github.com/moby/sys/user"
	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	maxLayerEntries = 1_000_000
	diskBlockBytes  = 4096
)

// unpackLayer verifies a layer and unpacks it into a new directory, in the format of overlayfs. It uses at most about room
// bytes of the disk.
func unpackLayer(dir string, compressed io.Reader, l Layer, ids idMapping, room int64) error {
	r, w := io.Pipe()
	extracted := make(chan error, 1)
	go onDisposableThread(func() {
		err := extractConfined(dir, r, ids)
		r.CloseWithError(err)
		extracted <- err
	})
	err := filterLayer(w, compressed, l, ids, room)
	w.CloseWithError(err)
	return cmp.Or(err, <-extracted)
}

// extractConfined makes dir the calling thread's root directory, so that no link in the archive leads out of it.
func extractConfined(dir string, r io.Reader, ids idMapping) error {
	first, count := ids.containerRange()
	mapping := []user.IDMap{{ParentID: int64(first), Count: int64(count)}}
	options, closeOptions, err := archive.WithProcSelfFD(&archive.TarOptions{
		WhiteoutFormat: archive.OverlayWhiteoutFormat,
		IDMap:          user.IdentityMapping{UIDMaps: mapping, GIDMaps: mapping},
		InUserNS:       userns.RunningInUserNS(), // this also caches the answer for package archive while /proc is visible
	})
	if err != nil {
		return err
	}
	defer closeOptions()
	if err := cmp.Or(makeDir(dir, 0o755, first), unix.Unshare(unix.CLONE_FS)); err != nil {
		return err
	}
	if err := cmp.Or(unix.Chroot(dir), unix.Chdir("/")); err != nil {
		return fmt.Errorf("change the root directory: %w", err)
	}
	return archive.Unpack(r, "/", options)
}

// filterLayer decompresses a layer, checks its digest and size, and writes a tar archive of its acceptable entries.
func filterLayer(w io.Writer, compressed io.Reader, l Layer, ids idMapping, room int64) error {
	hash := digest.New()
	plain, err := gzip.NewReader(bufio.NewReaderSize(io.TeeReader(compressed, hash), 64<<10))
	if err != nil {
		return damaged(err)
	}
	limited := &io.LimitedReader{R: plain, N: l.Unpacked + 1}
	buffered := bufio.NewWriterSize(w, 256<<10)
	err = filterEntries(tar.NewWriter(buffered), tar.NewReader(limited), l.Unpacked, ids, room)
	if err == nil {
		_, err = io.Copy(io.Discard, limited)
	}
	switch {
	case limited.N <= 0:
		return oversized(l.Unpacked)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, gzip.ErrChecksum), errors.Is(err, tar.ErrHeader):
		return damaged(err)
	case err != nil:
		return err
	case digest.FromHash(hash) != l.Digest:
		return damaged(errors.New("its content does not match its digest"))
	}
	return buffered.Flush()
}

func damaged(err error) error { return fmt.Errorf("the layer is damaged: %w", err) }

func oversized(declared int64) error {
	return fmt.Errorf("the layer unpacks to more than its declared %d bytes", declared)
}

func filterEntries(w *tar.Writer, r *tar.Reader, declared int64, ids idMapping, room int64) error {
	buf := make([]byte, 32<<10)
	var content int64 // sparse files can make the content larger than the archive
	for entries := range int64(maxLayerEntries + 1) {
		original, err := r.Next()
		if err == io.EOF {
			return w.Flush()
		} else if err != nil {
			return err
		}
		h, err := acceptedHeader(original, ids)
		switch {
		case err != nil:
			return err
		case h == nil:
			continue
		case h.Size > declared-content:
			return oversized(declared)
		case content+h.Size+entries*diskBlockBytes > room:
			return fmt.Errorf("its files need more than the %d MiB that the disk can spare", room>>20)
		}
		content += h.Size
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(w, r, buf); err != nil {
			return err
		}
	}
	return fmt.Errorf("the layer has more than %d files", maxLayerEntries)
}

// acceptedHeader returns the header to extract, or nil to skip the entry. It drops devices, which a container cannot open,
// and extended attributes, which overlayfs would take as instructions.
func acceptedHeader(h *tar.Header, ids idMapping) (*tar.Header, error) {
	if leavesRoot(h.Name) || (h.Typeflag == tar.TypeLink && leavesRoot(h.Linkname)) {
		return nil, fmt.Errorf("the entry %.200q leaves the image's root directory", h.Name)
	}
	owner := func(id int) int {
		switch {
		case !ids.hasUsers():
			return 0
		case id < 0 || id >= containerIDs:
			return nobodyID
		}
		return id
	}
	accepted := &tar.Header{
		Format:   tar.FormatPAX,
		Typeflag: h.Typeflag,
		Name:     h.Name,
		Linkname: h.Linkname,
		Mode:     h.Mode & 0o7777,
		Uid:      owner(h.Uid),
		Gid:      owner(h.Gid),
		ModTime:  h.ModTime,
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		accepted.Typeflag, accepted.Size = tar.TypeReg, h.Size
	case tar.TypeDir, tar.TypeSymlink, tar.TypeLink, tar.TypeFifo:
	case tar.TypeChar, tar.TypeBlock, tar.TypeXGlobalHeader:
		return nil, nil
	default:
		return nil, fmt.Errorf("the entry %.200q has the unsupported type %q", h.Name, h.Typeflag)
	}
	return accepted, nil
}

func leavesRoot(name string) bool { return !filepath.IsLocal("./" + strings.TrimLeft(name, "/")) }
