package sandbox

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// writableLayer holds the files that an instance has written.
type writableLayer struct {
	upper    *os.File // any thread can read the layer through this directory
	diskDir  string   // "" if the layer is in memory
	fallback string   // why the layer is in memory, although the spec asks for the disk
}

// mountWritable mounts the root file system from the lower layers and a new writable one. If the disk cannot take that
// layer, it is in memory, so that a node with a full disk keeps serving.
func (c *container) mountWritable(lower []string) error {
	if c.spec.Disk > 0 {
		err := c.mountOnDisk(lower)
		if err == nil {
			return nil
		}
		c.layer.erase()
		c.layer = writableLayer{fallback: err.Error()}
	}
	return c.mountOverlay(lower, bundleDir)
}

func (c *container) mountOnDisk(lower []string) error {
	space, err := spaceOf(c.server.Dir)
	if err != nil {
		return err
	}
	if space.isLow() {
		return fmt.Errorf("the disk of %s has less than %d MiB free: make room there", c.server.Dir, space.reserve>>20)
	}
	dir := "scratch/" + c.id // the layer store empties scratch after a crash
	c.layer.diskDir = c.server.layers.path(dir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return c.mountOverlay(lower, dir)
}

func (c *container) mountOverlay(lower []string, dir string) (err error) {
	owner, _ := c.server.IDs.containerRange()
	if err := cmp.Or(makeDir(dir+"/upper", 0o755, owner), makeDir(dir+"/work", 0o755, owner)); err != nil {
		return err
	}
	c.layer.upper, err = os.Open(dir + "/upper")
	if err != nil {
		return err
	}
	// Without volatile, each stop would sync the whole disk for files that are about to be erased.
	options := fmt.Sprintf("userxattr,volatile,lowerdir=%s,upperdir=%s/upper,workdir=%[2]s/work", strings.Join(lower, ":"), dir)
	if err := unix.Mount("overlay", rootDir, "overlay", unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return fmt.Errorf("mount the image: %w: run `modprobe overlay`, and keep %s on a local file system such as ext4 or XFS", err, c.server.Dir)
	}
	return nil
}

// erase deletes the layer. It runs on the container's thread, after its processes have ended.
func (l *writableLayer) erase() {
	if l.upper != nil {
		l.upper.Close()
	}
	if l.diskDir != "" {
		_ = unix.Unmount(rootDir, unix.MNT_DETACH) // the mount may have failed
		reportProblem(os.RemoveAll(l.diskDir))
	}
}

// maxDepth bounds the descriptors that a walk holds.
const maxDepth = 512

var errTooDeep = fmt.Errorf("its directories are nested more than %d deep", maxDepth)

// layerEntry is a file, link or directory in a writable layer.
type layerEntry struct {
	unix.Stat_t
	dir  int    // the descriptor of its parent
	path string // its path in the container
}

// walk visits the layer's entries, and enters the directories for which visit returns true. The container changes them
// meanwhile, so it follows no link, and skips what has vanished.
func (l *writableLayer) walk(visit func(*layerEntry) bool) error {
	raw, err := l.upper.SyscallConn()
	if err != nil {
		return err
	}
	closedErr := raw.Control(func(fd uintptr) { err = walkDir(int(fd), ".", "", visit) })
	return cmp.Or(closedErr, err)
}

func walkDir(parent int, name, prefix string, visit func(*layerEntry) bool) error {
	if strings.Count(prefix, "/") > maxDepth {
		return errTooDeep
	}
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	for {
		names, _ := dir.Readdirnames(256)
		if len(names) == 0 {
			return nil
		}
		for _, name := range names {
			e := layerEntry{dir: fd, path: prefix + "/" + name}
			if unix.Fstatat(fd, name, &e.Stat_t, unix.AT_SYMLINK_NOFOLLOW) != nil || !visit(&e) || !e.is(unix.S_IFDIR) {
				continue
			}
			if err := walkDir(fd, name, e.path, visit); err != nil {
				return err
			}
		}
	}
}

func (e *layerEntry) is(kind uint32) bool { return e.Mode&unix.S_IFMT == kind }

func (e *layerEntry) startsWith(magic string) bool {
	fd, err := unix.Openat(e.dir, path.Base(e.path), unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	head := make([]byte, len(magic))
	n, _ := unix.Pread(fd, head, 0)
	return n == len(magic) && string(head) == magic
}

const statBlockBytes = 512

// diskUsage returns the bytes that the container's files occupy. Any thread may call it after the start.
func (c *container) diskUsage() (total int64, err error) {
	err = c.layer.walk(func(e *layerEntry) bool {
		size := e.Blocks * statBlockBytes
		if e.is(unix.S_IFREG) {
			size /= max(int64(e.Nlink), 1)
		}
		total += max(size, diskBlockBytes) // empty files use up inodes
		return true
	})
	return total + deletedFileBytes(c.process.family()), err
}

// deletedFileBytes measures the open files that have no name any more. Servers keep request bodies in such files.
func deletedFileBytes(processes []process) (total int64) {
	seen := map[uint64]bool{}
	for _, p := range processes {
		descriptors, _ := filepath.Glob(p.path("fd/*"))
		for _, fd := range descriptors {
			var file unix.Stat_t
			var system unix.Statfs_t
			if unix.Stat(fd, &file) == nil && file.Nlink == 0 && !seen[file.Ino] && unix.Statfs(fd, &system) == nil && system.Type == unix.OVERLAYFS_SUPER_MAGIC {
				seen[file.Ino] = true
				total += file.Blocks * statBlockBytes
			}
		}
	}
	return total
}

// selfTestDir is a directory in the lowest layer of a self-test's container.
const selfTestDir = "/self-test"

// replaceImageDir does what an app does to clear a cache of its image. Overlayfs mounts without the extended attributes
// that this needs, and fails only here.
func replaceImageDir() error {
	const dir = rootDir + selfTestDir
	if err := cmp.Or(os.RemoveAll(dir), os.Mkdir(dir, 0o755)); err != nil {
		if inner, ok := errors.AsType[*fs.PathError](err); ok {
			err = inner.Err
		}
		return fmt.Errorf("containers cannot replace a directory of their image (%w): that needs files on a disk with ext4 or XFS, or Linux 6.6 for files in memory", err)
	}
	return nil
}
