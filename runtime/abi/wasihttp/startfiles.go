package wasihttp

import (
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// StartFiles holds the contents of /tmp and the open files of a program that has started. Each request gets its own
// copy. Other guests that leave files behind during startup are restarted for each request, which would be too slow for
// a language engine.
type StartFiles struct {
	tempDir          *tempdir.Dir // nil if the program did not use /tmp
	openFilesByIndex map[int]any  // a descriptor, a writer or a file, by its index in Handles
}

// TakeStartFiles detaches /tmp and the open files from a finished call, so that Handles succeeds. It returns nil if
// /tmp is empty and no such files are open.
func (c *Call) TakeStartFiles() *StartFiles {
	s := &StartFiles{tempDir: c.cachedTempDir, openFilesByIndex: map[int]any{}}
	for i, r := range c.handles {
		switch r := r.(type) {
		case *descriptor:
			if r.node != nil {
				s.openFilesByIndex[i], c.handles[i] = *r, nil
			}
		case *tempFileWriter:
			s.openFilesByIndex[i], c.handles[i] = *r, nil
		case *databaseWriter:
			s.openFilesByIndex[i], c.handles[i] = *r, nil
		case *fileInputStream:
			r.drop(c)
			s.openFilesByIndex[i], c.handles[i] = fileInputStream{source: r.source, offset: r.offset}, nil
		}
	}
	if !c.cachedTempDir.Used() && len(s.openFilesByIndex) == 0 {
		return nil
	}
	c.cachedTempDir = nil
	return s
}

// restore gives a request its copy of the files.
func (s *StartFiles) restore(c *Call) {
	copies := tempdir.Copies{}
	c.cachedTempDir, c.tempDirInitialized = copies.Dir(s.tempDir, c.config.Temp), s.tempDir != nil
	for i, r := range s.openFilesByIndex {
		switch r := r.(type) {
		case descriptor:
			r.node = copies.Node(r.node)
			c.handles[i] = &r
		case tempFileWriter:
			r.node = copies.Node(r.node)
			c.handles[i] = &r
		case databaseWriter:
			c.handles[i] = &r
		case fileInputStream:
			r.source.node = copies.Node(r.source.node)
			c.handles[i] = &r
		}
	}
}
