package zoneinfo

import (
	_ "embed"
	"io/fs"
	"strings"
	"sync"
	"testing/fstest"
)

// zoneNames lists the zones of package time/tzdata, which cannot enumerate them.
//
//go:generate sh -c "unzip -Z1 $GOROOT/lib/time/zoneinfo.zip | LC_ALL=C sort >names.txt"
//go:embed names.txt
var zoneNames string

// zoneDirectoryTree is a file system that is used only for directory listings, so its files are empty.
var zoneDirectoryTree = sync.OnceValue(func() fs.FS {
	tree := fstest.MapFS{}
	for name := range strings.FieldsSeq(zoneNames) {
		tree[zoneinfoDir+"/"+name] = &fstest.MapFile{Mode: 0o444}
	}
	return tree
})

// isDirectory reports whether a path is the root of the zones or a region such as Europe.
func isDirectory(name string) bool {
	if !strings.HasPrefix(name, zoneinfoDir) {
		return false
	}
	info, err := fs.Stat(zoneDirectoryTree(), name)
	return err == nil && info.IsDir()
}
