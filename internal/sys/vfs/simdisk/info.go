package simdisk

import (
	"io/fs"
	"path/filepath"
	"time"
)

// fileInfo describes an inode as it was at one moment.
type fileInfo struct {
	name string
	size int64
	node *inode
}

func newFileInfo(name string, n *inode) fileInfo {
	return fileInfo{filepath.Base(name), int64(len(n.data)), n}
}

func (i fileInfo) Name() string     { return i.name }
func (i fileInfo) Size() int64      { return i.size }
func (fileInfo) ModTime() time.Time { return time.Time{} }
func (i fileInfo) IsDir() bool      { return i.node.isDir }
func (i fileInfo) Sys() any         { return i.node } // vfs.SameFile compares this value

func (i fileInfo) Mode() fs.FileMode {
	if i.node.isDir {
		return fs.ModeDir | 0o700
	}
	return 0o600
}
