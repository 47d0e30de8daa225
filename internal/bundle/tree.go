package bundle

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
)

const maxDirectoryDepth = 32 // maximum directory nesting

// fileTree is an archive's directory tree. It enforces the same path rules and limits for packing and for reading.
type fileTree struct {
	limits            Limits
	nodes             map[string]*treeNode // by path; "." is the root
	pathsByFoldedCase map[string]string    // original path by case-folded path
	lastPath          string               // path added last
	entryCount        int
	totalBytes        perigee.Bytes
}

// treeNode is a file or a directory.
type treeNode struct {
	name     string // last segment of the path
	dir      bool
	offset   int64 // where the contents begin in the archive
	size     int64
	digest   perigee.Digest // the digest of the contents, once they were read
	children []*treeNode    // directory entries, sorted by name in sortEntries
}

func newFileTree(l Limits) *fileTree {
	return &fileTree{
		limits:            l.withDefaults(),
		nodes:             map[string]*treeNode{".": {name: ".", dir: true}},
		pathsByFoldedCase: map[string]string{},
	}
}

func newStaticTree(l Limits) *fileTree {
	l.Entries = cmp.Or(l.Entries, maxStaticEntries)
	return newFileTree(l)
}

// add inserts a file. Paths must be added in bytewise order.
func (t *fileTree) add(path string, offset, size int64) error {
	if err := checkFilePath(path); err != nil {
		return err
	}
	if path <= t.lastPath {
		return fmt.Errorf("the path does not sort after the preceding %s: files must be sorted and unique", quote(t.lastPath))
	}
	t.lastPath = path
	t.totalBytes += perigee.Bytes(size)
	if t.totalBytes > t.limits.Files {
		return fmt.Errorf("the total size of the files exceeds the limit of %s", t.limits.Files)
	}
	parent := t.nodes["."]
	for i, c := range path {
		if c != '/' {
			continue
		}
		dir, err := t.ensureDir(parent, path[:i])
		if err != nil {
			return err
		}
		parent = dir
	}
	_, err := t.insert(parent, path, &treeNode{offset: offset, size: size})
	return err
}

// ensureDir returns the directory at path, creating it if needed.
func (t *fileTree) ensureDir(parent *treeNode, path string) (*treeNode, error) {
	switch n := t.nodes[path]; {
	case n == nil:
		return t.insert(parent, path, &treeNode{dir: true})
	case !n.dir:
		return nil, fmt.Errorf("%s is both a file and a directory", quote(path))
	default:
		return n, nil
	}
}

func (t *fileTree) insert(parent *treeNode, path string, n *treeNode) (*treeNode, error) {
	t.entryCount++
	if t.entryCount > t.limits.Entries {
		return nil, fmt.Errorf("there are more than %d files and directories, the most that is allowed", t.limits.Entries)
	}
	fold := strings.Map(foldRune, path)
	if other, ok := t.pathsByFoldedCase[fold]; ok {
		return nil, fmt.Errorf("%s and %s differ only in case: rename one of them", quote(other), quote(path))
	}
	t.pathsByFoldedCase[fold] = path
	n.name = path[strings.LastIndexByte(path, '/')+1:]
	t.nodes[path] = n
	parent.children = append(parent.children, n)
	return n, nil
}

// sortEntries sorts each directory's entries. Call it after the last add.
func (t *fileTree) sortEntries() {
	for _, n := range t.nodes {
		slices.SortFunc(n.children, func(a, b *treeNode) int { return strings.Compare(a.name, b.name) })
	}
	t.pathsByFoldedCase = nil
}

// checkFilePath validates the path of a file in an archive.
func checkFilePath(s string) error {
	switch {
	case len(s) > maxPathBytes:
		return fmt.Errorf("the path has %d bytes: use at most %d", len(s), maxPathBytes)
	case !utf8.ValidString(s) || strings.ContainsFunc(s, isInvalidPathRune):
		return fmt.Errorf("the path contains a backslash, an unprintable character or bytes that are not UTF-8: rename it")
	case !fs.ValidPath(s) || s == ".":
		return fmt.Errorf("the path is not a plain relative path: it must not have '..', '.', an empty segment, or a leading or trailing '/'")
	case strings.Count(s, "/") > maxDirectoryDepth:
		return fmt.Errorf("the path has more than %d directories: use fewer", maxDirectoryDepth)
	}
	return nil
}

// foldRune returns the same rune for all runes that differ only in case.
func foldRune(r rune) rune {
	least := r
	for next := unicode.SimpleFold(r); next != r; next = unicode.SimpleFold(next) {
		least = min(least, next)
	}
	return least
}
