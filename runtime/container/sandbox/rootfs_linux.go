package sandbox

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Each instance mounts its own tmpfs at bundleDir, which keeps its secrets off the disk. The directory
// exists on every system, and the container's users can reach it.
const (
	bundleDir = "/dev/shm"
	rootDir   = bundleDir + "/root"
	emptyDir  = bundleDir + "/empty"
)

// etcFiles returns the files that replace the image's. Localhost has no IPv6 address, so that a server that listens on it can
// be reached. Programs may still use "function", which was every instance's name in release 0.5.
func etcFiles(hostname string) map[string]string {
	return map[string]string{
		"hostname":    hostname + "\n",
		"hosts":       "127.0.0.1 localhost function\n127.0.0.1 " + hostname + "\n",
		"resolv.conf": "nameserver 127.0.0.1\n",
	}
}

// mountBundle assembles the container's root file system in the calling thread's mount namespace.
func (c *container) mountBundle(hostname string) error {
	layersDir, spec := c.server.layers.dir, c.spec
	// A runtime that could write here would move the container into a cgroup of its own choice.
	err := unix.MountSetattr(unix.AT_FDCWD, cgroupMount, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if err != nil {
		return fmt.Errorf("make %s read-only: %w: containers need Linux 5.14 or later, with cgroups mounted", cgroupMount, err)
	}
	if err := unix.Chdir(layersDir); err != nil { // the mount options must fit into one page, so they use relative paths
		return err
	}
	if err := unix.Mount("tmpfs", bundleDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, fmt.Sprint("mode=711,size=", spec.Memory)); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", bundleDir, err)
	}
	owner, _ := c.server.IDs.containerRange()
	dirs := []string{rootDir, emptyDir}
	if spec.SelfTest {
		dirs = append(dirs, emptyDir+selfTestDir, emptyDir+selfTestDir+"/entry")
	}
	for _, dir := range dirs {
		if err := makeDir(dir, 0o755, owner); err != nil {
			return err
		}
	}
	if spec.Disk > 0 && c.server.Runtime.hasOwnKernel() {
		// gVisor mounts a tmpfs over an empty /tmp. Its files would count as memory, and escape the limit on the disk.
		err := cmp.Or(makeDir(emptyDir+"/tmp", fs.ModeSticky|0o777, owner), makeDir(emptyDir+"/tmp/.on-disk", 0o755, owner))
		if err != nil {
			return err
		}
	}
	var lower []string
	for _, l := range slices.Backward(spec.Layers) {
		if name := layerName(l.Digest); !slices.Contains(lower, name) {
			lower = append(lower, name)
		}
	}
	if err := c.mountWritable(append(lower, emptyDir)); err != nil {
		return err
	}
	if spec.SelfTest {
		if err := replaceImageDir(); err != nil && c.layer.fallback != "" {
			return fmt.Errorf("%w; %s", err, c.layer.fallback)
		} else if err != nil {
			return err
		}
	}
	for name, content := range etcFiles(hostname) {
		path := bundleDir + "/" + name
		if err := cmp.Or(os.WriteFile(path, []byte(content), 0o644), os.Chown(path, owner, owner)); err != nil {
			return err
		}
	}
	if err := makeDir(rootDir+"/tmp", fs.ModeSticky|0o777, owner); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func makeDir(path string, mode fs.FileMode, owner int) error {
	if err := os.Mkdir(path, mode); err != nil {
		return err
	}
	return cmp.Or(os.Chown(path, owner, owner), os.Chmod(path, mode))
}

// readImageFile reads a small file of the mounted image, and resolves links within the image. A missing file is empty.
func readImageFile(path string) ([]byte, error) {
	const maxBytes = 4 << 20
	root, err := os.Open(rootDir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	how := unix.OpenHow{Flags: unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT}
	fd, err := unix.Openat2(int(root.Fd()), path, &how)
	for err == unix.EAGAIN { // a rename or mount anywhere on the machine interrupts the resolution of ".."
		fd, err = unix.Openat2(int(root.Fd()), path, &how)
	}
	if err == unix.ENOENT {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("open %s in the image: %w", path, err)
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxBytes {
		return nil, fmt.Errorf("%s in the image must be a regular file of at most %d MiB", path, maxBytes>>20)
	}
	return io.ReadAll(f)
}
