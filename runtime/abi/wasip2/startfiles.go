package wasip2

import (
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// StartFiles holds the contents of /tmp and the open files of a program that has started. Each request gets its own
// copy. Other guests that leave files behind during startup are restarted for each request, which would be too slow for
// a language engine.
type StartFiles struct {
	temp *tempdir.Dir // nil if the program did not use /tmp
	open map[int]any  // a descriptor, a writer or a file, by its index in Handles
}

// TakeStartFiles detaches /tmp and the open files from a finished call, so that Handles succeeds. It returns nil if
// /tmp is empty and no such files are open.
func (c *Call) TakeStartFiles() *StartFiles {
	s := &StartFiles{temp: c.temp, open: map[int]any{}}
	for i, r := range c.handles {
		switch r := r.(type) {
		case *descriptor:
			if r.node != nil {
				s.open[i], c.handles[i] = *r, nil
			}
		case *tempFileWriter:
			s.open[i], c.handles[i] = *r, nil
		case *fileInputStream:
			r.drop(c)
			s.open[i], c.handles[i] = fileInputStream{source: r.source, offset: r.offset}, nil
		}
	}
	if !c.temp.Used() && len(s.open) == 0 {
		return nil
	}
	c.temp = nil
	return s
}

// restore gives a request its copy of the files.
func (s *StartFiles) restore(c *Call) {
	copies := tempdir.Copies{}
	c.temp, c.tempInitialized = copies.Dir(s.temp, c.config.Temp), s.temp != nil
	for i, r := range s.open {
		switch r := r.(type) {
		case descriptor:
			r.node = copies.Node(r.node)
			c.handles[i] = &r
		case tempFileWriter:
			r.node = copies.Node(r.node)
			c.handles[i] = &r
		case fileInputStream:
			r.source.node = copies.Node(r.source.node)
			c.handles[i] = &r
		}
	}
}
