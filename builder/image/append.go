package image

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// appendLayers completes the images with a folder, unless f is nil, and with their directories.
func (p *packer) appendLayers(ctx context.Context, f *folder, images []baseImage) ([]baseImage, error) {
	bases := map[string]tree{}
	for _, image := range images {
		if f == nil && len(image.Config.Volumes) == 0 {
			continue
		}
		base, err := p.cache.tree(ctx, image.Layers)
		if err != nil {
			return nil, err
		}
		bases[image.Arch] = base
	}

	var added listing
	if f != nil {
		var err error
		images, added, err = p.appendFolder(ctx, f, images, bases[images[0].Arch])
		if err != nil {
			return nil, fmt.Errorf("container.add: %w", err)
		}
	}

	for i, image := range images {
		if err := p.appendDirectories(ctx, &images[i], bases[image.Arch], added); err != nil {
			return nil, err
		}
	}
	return images, nil
}

// appendFolder adds a folder's layers to the images, and makes it their working directory. It also returns the
// entries of those layers. base is the first image's tree.
func (p *packer) appendFolder(ctx context.Context, f *folder, images []baseImage, base tree) ([]baseImage, listing, error) {
	if f.size() > p.maxLayerBytes() {
		return nil, nil, errTooLarge(p.maxLayerBytes())
	}

	// A directory in a higher layer would replace a symbolic link on the way, such as /lib or /var/run.
	config := images[0].Config
	target := path.Join("/", cmp.Or(p.container.AddTo, variable(config, "LAMBDA_TASK_ROOT"), "app"))
	resolved, err := base.resolve(target)
	if err != nil {
		return nil, nil, err
	}

	w := folderWriter{
		root:     f.root,
		target:   resolved,
		dirMode:  dirMode(config),
		written:  listing{},
		binaries: map[string]string{},
		buffer:   bufio.NewReaderSize(nil, 64<<10),
	}
	p.noteFiles(f, target)
	var layers []layer
	for _, entries := range f.split() {
		l, err := w.layerOf(ctx, p.cache, entries)
		if err != nil {
			return nil, nil, err
		}
		layers = append(layers, l)
	}
	for i := range images {
		images[i].Layers = append(images[i].Layers, layers...)
		images[i].Config.WorkingDir = target
	}
	return p.matchBinaries(images, w.binaries), w.written, nil
}

// noteFiles lists a folder's files, and the app's own databases.
func (p *packer) noteFiles(f *folder, target string) {
	p.added = map[string]perigee.Bytes{}
	for _, e := range f.entries {
		if e.IsDir() {
			continue
		}
		name := path.Join(target, e.path)
		p.added[name] = perigee.Bytes(e.contentSize())
		if !selection.IsInPackage(name) && isDatabase(filepath.Join(f.root, e.path)) {
			p.databases = append(p.databases, name)
		}
	}
}

// isDatabase reports whether a file belongs to SQLite. Many other formats have the extension .db too.
func isDatabase(file string) bool {
	if extension := filepath.Ext(file); extension != ".db" {
		return extension == ".sqlite" || extension == ".sqlite3"
	}

	f, err := os.Open(file)
	if err != nil {
		return false // writing the layer reports it
	}
	defer f.Close()

	const magic = "SQLite format 3\x00"
	start, _ := io.ReadAll(io.LimitReader(f, int64(len(magic))))
	return len(start) == 0 || string(start) == magic
}

// matchBinaries drops the architectures for which a folder with native code has none. If that would leave none it only
// warns, because the files may be build tools that the program never loads.
func (p *packer) matchBinaries(images []baseImage, binaries map[string]string) []baseImage {
	unfit := func(b baseImage) bool { return binaries["linux/"+b.Arch] == "" }
	i := slices.IndexFunc(images, unfit)
	if len(binaries) == 0 || i < 0 {
		return images
	}
	platform := slices.Sorted(maps.Keys(binaries))[0]
	note := fmt.Sprintf("container.add has native code for %s, such as %s, and none for linux/%s", platform, binaries[platform], images[i].Arch)
	fit := slices.DeleteFunc(slices.Clone(images), unfit)
	if len(fit) == 0 || len(p.container.Architectures) > 0 {
		p.notes = append(p.notes, note+": if the program needs it, build or install it for that platform")
		return images
	}
	p.notes = append(p.notes, note+", so the function does not run on those nodes: set container.architectures to decide yourself")
	return fit
}

// folderWriter turns the entries of a folder into layers.
type folderWriter struct {
	root     string
	target   string // the folder's path in the image
	dirMode  int64
	written  listing
	binaries map[string]string // one file for each platform whose native code was seen
	buffer   *bufio.Reader
}

// layerOf returns the layer with these entries. It keeps their modification times, on which Python's bytecode and the
// ETags of file servers depend. As in Docker, the cache ignores the times, so a build that rewrites equal files changes nothing.
func (w *folderWriter) layerOf(ctx context.Context, c cache, entries []entry) (layer, error) {
	key, err := w.write(ctx, nil, entries)
	if err != nil {
		return layer{}, err
	}
	if l, ok := c.layer(key); ok {
		return l, nil
	}
	return c.addLayer(ctx, key, func(out io.Writer) (contents, error) {
		return writeLayer(ctx, out, len(entries), func(archive *tar.Writer) error {
			again, err := w.write(ctx, archive, entries)
			if err == nil && again != key {
				err = errors.New("a file changed while it was packed: try again")
			}
			return err
		})
	})
}

// writeLayer compresses the archive that write fills.
func writeLayer(ctx context.Context, out io.Writer, entries int, write func(*tar.Writer) error) (contents, error) {
	compressed := gzip.NewWriter(out)
	plain := &countingWriter{ctx: ctx, w: compressed}
	archive := tar.NewWriter(plain)
	err := cmp.Or(write(archive), archive.Close(), compressed.Close())
	return contents{Unpacked: plain.n, Entries: entries}, err
}

// write returns the cache key of the entries, and writes them to archive unless it is nil.
func (w *folderWriter) write(ctx context.Context, archive *tar.Writer, entries []entry) (key string, err error) {
	sum := digest.New()
	var out io.Writer = sum
	if archive != nil {
		out = io.MultiWriter(sum, archive)
	}
	begin := func(h *tar.Header) error {
		fmt.Fprintf(sum, "%q %q %c %o %d\n", h.Name, h.Linkname, h.Typeflag, h.Mode, h.Size)
		if archive == nil {
			w.written.add(h)
			return context.Cause(ctx)
		}
		return archive.WriteHeader(h)
	}
	if err := begin(&tar.Header{Typeflag: tar.TypeDir, Name: belowRoot(w.target) + "/", Mode: w.dirMode}); err != nil {
		return "", err
	}
	for _, e := range entries {
		err := begin(w.header(e))
		if err == nil && e.Mode().IsRegular() {
			err = w.copyFile(out, e)
		}
		if err != nil {
			return "", err
		}
	}
	return "folder " + digest.FromHash(sum).String(), nil
}

func (w *folderWriter) header(e entry) *tar.Header {
	h := &tar.Header{
		Typeflag: tar.TypeReg,
		Name:     belowRoot(path.Join(w.target, e.path)),
		Mode:     0o644,
		Size:     e.contentSize(),
		ModTime:  e.ModTime().Truncate(time.Second),
	}
	switch {
	case e.IsDir():
		h.Typeflag, h.Name, h.Mode = tar.TypeDir, h.Name+"/", w.dirMode
	case e.link != "":
		h.Typeflag, h.Linkname, h.Mode = tar.TypeSymlink, e.link, 0o777
	case e.isExecutable:
		h.Mode = 0o755
	}
	return h
}

func (w *folderWriter) copyFile(out io.Writer, e entry) error {
	f, err := os.Open(filepath.Join(w.root, e.path))
	if err != nil {
		return err
	}
	defer f.Close()
	w.buffer.Reset(io.LimitReader(f, e.Size()+1))
	head, _ := w.buffer.Peek(binaryHeadBytes) // a shorter file is not a program
	if platform := platformOf(head); platform != "" {
		w.binaries[platform] = e.path
	}
	n, err := w.buffer.WriteTo(out)
	if errors.Is(err, tar.ErrWriteTooLong) || (err == nil && n != e.Size()) {
		return fmt.Errorf("%s changed while it was packed: try again, or list it in %s", e.path, selection.IgnoreFile)
	}
	return err
}

// binaryHeadBytes reaches to the end of the machine field of an ELF header.
const binaryHeadBytes = 20

// platformOf returns the platform of the program or library that begins with head, or "".
func platformOf(head []byte) string {
	if len(head) < binaryHeadBytes {
		return ""
	}
	magic, machine := string(head[:4]), elf.Machine(binary.LittleEndian.Uint16(head[18:]))
	switch {
	case magic == "\xcf\xfa\xed\xfe":
		return "macOS"
	case magic == elf.ELFMAG && machine == elf.EM_X86_64:
		return "linux/amd64"
	case magic == elf.ELFMAG && machine == elf.EM_AARCH64:
		return "linux/arm64"
	}
	return ""
}
