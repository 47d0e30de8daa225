package wasip1

import (
	"bytes"
	"io/fs"
	"path"
	"strings"
	"unicode/utf8"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// Path limits, matching Linux.
const (
	maxPathLength = 4096
	maxNameLength = 255
	maxSymlinks   = 40
)

// resolvedPath is a guest's path after "..", "." and symbolic links have been resolved.
type resolvedPath struct {
	path      string      // path in fs.FS form
	info      fs.FileInfo // nil if only the parent directory exists
	mustBeDir bool        // the path ends in "/", "." or "..", so it must name a directory
}

// resolvePath resolves a path in guest memory relative to the directory fd, which must have the given right. It follows
// a final symbolic link only if follow is true. The result never escapes the directory.
func (s *System) resolvePath(m api.Memory, fd, right, ptr, n uint64, follow bool) (resolvedPath, errno) {
	s.initTempDir()
	d := s.descriptorAt(fd)
	switch {
	case d == nil:
		return resolvedPath{}, errnoBadf
	case d.kind != kindDirectory:
		return resolvedPath{}, errnoNotDir
	case d.rights&right != right:
		return resolvedPath{}, errnoNotCapable
	}
	name, e := readPathArg(m, ptr, n)
	if e != errnoSuccess {
		return resolvedPath{}, e
	}
	t := resolvedPath{path: d.path}
	if e := s.walkPath(&t, d.path, name, follow); e != errnoSuccess {
		return resolvedPath{}, e
	}
	if t.info == nil {
		if t.info, e = s.stat(t.path); e == errnoNoEnt {
			return t, s.checkParent(t.path)
		}
	}
	if e == errnoSuccess && t.mustBeDir && !t.info.IsDir() {
		e = errnoNotDir
	}
	return t, e
}

// readPathArg reads a path from guest memory and validates its syntax.
func readPathArg(m api.Memory, ptr, n uint64) (string, errno) {
	if uint32(n) > maxPathLength {
		return "", errnoNameTooLong
	}
	b, ok := m.Read(uint32(ptr), uint32(n))
	switch {
	case !ok:
		return "", errnoFault
	case len(b) == 0:
		return "", errnoNoEnt
	case bytes.IndexByte(b, 0) >= 0:
		return "", errnoInval
	case !utf8.Valid(b):
		return "", errnoIlseq
	case b[0] == '/':
		return "", errnoNotCapable
	}
	return string(b), errnoSuccess
}

// walkPath resolves a path one component at a time. If the file system has no symbolic links, only ".." requires a
// lookup.
func (s *System) walkPath(t *resolvedPath, base, rest string, follow bool) errno {
	links := 0
	depth := 0 // levels below the starting directory, which ".." must not leave
	for rest != "" {
		var name string
		var hasSlash bool
		name, rest, hasSlash = strings.Cut(rest, "/")
		rest = strings.TrimLeft(rest, "/")
		t.mustBeDir = hasSlash || name == "." || name == ".."

		switch {
		case name == "." || name == "":
			continue
		case name == "..":
			if depth == 0 {
				return errnoNotCapable
			}
			if e := s.requireDir(t.path); e != errnoSuccess {
				return e
			}
			t.path, t.info = path.Dir(t.path), nil
			depth--
			continue
		case len(name) > maxNameLength:
			return errnoNameTooLong
		}

		t.path, t.info = path.Join(t.path, name), nil
		depth++
		if s.symlinkFS == nil {
			continue
		}

		info, e := s.lstat(t.path)
		switch {
		case e == errnoNoEnt && rest == "": // the caller may create the last component
			return errnoSuccess
		case e != errnoSuccess:
			return e
		case info.Mode()&fs.ModeSymlink == 0 && rest != "" && !info.IsDir():
			return errnoNotDir
		case info.Mode()&fs.ModeSymlink == 0, rest == "" && !hasSlash && !follow:
			// A link in the last component stays unresolved without follow. As in POSIX, a trailing slash overrides
			// that.
			t.info = info
			continue
		}

		links++
		if links > maxSymlinks {
			return errnoLoop
		}
		target, e := s.readlink(t.path)
		switch {
		case e != errnoSuccess:
			return e
		case target == "":
			return errnoNoEnt
		case target[0] == '/':
			return errnoNotCapable
		case len(target) > maxPathLength:
			return errnoNameTooLong
		}

		// The target is relative to the link's directory, and passes through the same checks as the rest of the path.
		t.path, t.info = path.Dir(t.path), nil
		depth--
		if hasSlash {
			target += "/"
		}
		rest = target + rest
	}
	return errnoSuccess
}

// checkParent checks the parent of a missing path. It returns success if the parent is an existing directory.
func (s *System) checkParent(name string) errno {
	for result := errnoSuccess; name != "."; result = errnoNoEnt {
		name = path.Dir(name)
		info, e := s.stat(name)
		switch {
		case e == errnoNoEnt:
			continue
		case e != errnoSuccess:
			return e
		case !info.IsDir():
			return errnoNotDir
		}
		return result
	}
	return errnoNoEnt
}

func (s *System) requireDir(name string) errno {
	info, e := s.stat(name)
	if e == errnoSuccess && !info.IsDir() {
		e = errnoNotDir
	}
	if e == errnoNoEnt && s.checkParent(name) == errnoNotDir {
		e = errnoNotDir
	}
	return e
}

// countLookup counts a file system access against maxFileLookupsPerRequest.
func (s *System) countLookup() errno {
	if s.config.Files == nil {
		return errnoNoEnt
	}
	if s.fileLookupCount == maxFileLookupsPerRequest {
		return errnoMfile
	}
	s.fileLookupCount++
	return errnoSuccess
}

func (s *System) stat(name string) (fs.FileInfo, errno) {
	if s.tempDir.Has(name) {
		n, err := s.tempDir.Find(name)
		if err != nil {
			return nil, errnoOf(err)
		}
		return tempdir.Named(n, name), errnoSuccess
	}
	if e := s.countLookup(); e != errnoSuccess {
		return nil, e
	}
	info, err := fs.Stat(s.config.Files, name)
	return info, errnoOf(err)
}

func (s *System) lstat(name string) (fs.FileInfo, errno) {
	if s.tempDir.Has(name) {
		return s.stat(name)
	}
	if e := s.countLookup(); e != errnoSuccess {
		return nil, e
	}
	info, err := s.symlinkFS.Lstat(name)
	return info, errnoOf(err)
}

func (s *System) readlink(name string) (string, errno) {
	if s.symlinkFS == nil {
		return "", errnoInval
	}
	if e := s.countLookup(); e != errnoSuccess {
		return "", e
	}
	to, err := s.symlinkFS.ReadLink(name)
	return to, errnoOf(err)
}
