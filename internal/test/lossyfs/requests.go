//go:build linux

package lossyfs

import (
	"cmp"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// This file implements fuse.RawFileSystem. The kernel has already validated names and file types.

// cacheTimeout lets the kernel cache names and attributes. That is safe because all changes pass through it.
const cacheTimeout = time.Hour

// withInode calls do with the given inode, unless the power is off.
func (d *Disk) withInode(id uint64, do func(*inode) fuse.Status) fuse.Status {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.poweredOff {
		return fuse.EIO
	}
	return do(d.inodes[id])
}

// applyDirOp applies a directory change. The caller holds mu.
func (d *Disk) applyDirOp(o dirOp) fuse.Status {
	o.oldDir = cmp.Or(o.oldDir, o.dir)
	o.apply(false)
	o.dir.modTime = time.Now()
	d.unsyncedOps = append(d.unsyncedOps, o)
	return fuse.OK
}

func (n *inode) fillEntry(out *fuse.EntryOut) fuse.Status {
	out.NodeId, out.Attr = n.id, n.attr()
	out.SetEntryTimeout(cacheTimeout)
	out.SetAttrTimeout(cacheTimeout)
	return fuse.OK
}

func (d *Disk) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		if n := dir.entries[name]; n != nil {
			return n.fillEntry(out)
		}
		return fuse.ENOENT
	})
}

func (d *Disk) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	return d.withInode(in.NodeId, func(n *inode) fuse.Status {
		out.Attr = n.attr()
		out.SetTimeout(cacheTimeout)
		return fuse.OK
	})
}

func (d *Disk) SetAttr(_ <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	return d.withInode(in.NodeId, func(n *inode) fuse.Status {
		if size, ok := in.GetSize(); ok {
			n.truncate(int(size))
		}
		out.Attr = n.attr()
		out.SetTimeout(cacheTimeout)
		return fuse.OK
	})
}

func (d *Disk) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		n := d.newInode(true)
		d.applyDirOp(dirOp{dir: dir, name: name, node: n})
		return n.fillEntry(out)
	})
}

func (d *Disk) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		n := d.newInode(false)
		d.applyDirOp(dirOp{dir: dir, name: name, node: n})
		return n.fillEntry(&out.EntryOut)
	})
}

func (d *Disk) Unlink(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status { return d.applyDirOp(dirOp{dir: dir, name: name}) })
}

func (d *Disk) Rmdir(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		if len(dir.entries[name].entries) > 0 {
			return fuse.Status(syscall.ENOTEMPTY)
		}
		return d.applyDirOp(dirOp{dir: dir, name: name})
	})
}

func (d *Disk) Rename(_ <-chan struct{}, in *fuse.RenameIn, name, to string) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		if in.Flags != 0 {
			return fuse.EINVAL
		}
		return d.applyDirOp(dirOp{dir: d.inodes[in.Newdir], name: to, oldDir: dir, oldName: name, node: dir.entries[name]})
	})
}

func (d *Disk) Open(_ <-chan struct{}, in *fuse.OpenIn, _ *fuse.OpenOut) fuse.Status {
	return d.withInode(in.NodeId, func(n *inode) fuse.Status {
		if in.Flags&syscall.O_TRUNC != 0 {
			n.truncate(0)
		}
		return fuse.OK
	})
}

func (d *Disk) Read(_ <-chan struct{}, in *fuse.ReadIn, b []byte) (out fuse.ReadResult, status fuse.Status) {
	status = d.withInode(in.NodeId, func(n *inode) fuse.Status {
		out = fuse.ReadResultData(b[:copy(b, n.data[min(int(in.Offset), len(n.data)):])])
		return fuse.OK
	})
	return out, status
}

func (d *Disk) Write(_ <-chan struct{}, in *fuse.WriteIn, b []byte) (uint32, fuse.Status) {
	return uint32(len(b)), d.withInode(in.NodeId, func(n *inode) fuse.Status {
		n.write(int(in.Offset), b)
		return fuse.OK
	})
}

func (d *Disk) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.OK }

func (d *Disk) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return d.withInode(in.NodeId, func(n *inode) fuse.Status {
		n.sync()
		return fuse.OK
	})
}

func (d *Disk) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

func (d *Disk) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		list := slices.Sorted(maps.Keys(dir.entries))
		for i, name := range list[min(int(in.Offset), len(list)):] {
			n := dir.entries[name]
			if !out.AddDirEntry(fuse.DirEntry{Name: name, Ino: n.id, Mode: n.attr().Mode, Off: in.Offset + uint64(i) + 1}) {
				break
			}
		}
		return fuse.OK
	})
}

func (d *Disk) FsyncDir(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return d.withInode(in.NodeId, func(dir *inode) fuse.Status {
		d.syncDir(dir)
		return fuse.OK
	})
}
