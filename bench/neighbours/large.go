//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// crowd is a number of visitors who open a page with large results or arguments at the same time.
type crowd struct {
	name       string
	fill, path string // routes of testdata/large/index.js
	visitors   int
	nodes      int // with two, some of the calls reach the primary over the network
}

// With the default limits.memory, the program could not hold its results even if it were alone.
const largeManifest = `limits.memory = "320MiB"
state.values.size = "1GiB"
blob.files.binding = "FILES"
sql.main.binding = "DB"
objects.Report.bindings = ["REPORTS"]`

func largeRows() (rows []row) {
	for _, c := range []crowd{
		{"sql", "/fill/sql30", "/sql", 30, 1},
		{"sql-few", "/fill/sql30", "/sql", 15, 1},
		{"sql-10mb", "/fill/sql10", "/sql", 30, 1},
		{"sql-remote", "/fill/sql30", "/sql", 30, 2},
		{"bucket", "/fill/bucket", "/bucket", 6, 1},
		{"bucket-remote", "/fill/bucket", "/bucket", 6, 2},
		{"blob", "/fill/blob", "/blob", 6, 1},
		{"object", "/", "/object", 30, 1},
		{"put", "/", "/put", 15, 1},
	} {
		rows = append(rows, row{
			name:      "large-" + c.name,
			languages: onlyJavaScript,
			nodes:     c.nodes,
			settings:  `memory = "512MiB"`,
			measure:   c.measure,
		})
	}
	return rows
}

func (c crowd) measure(ctx context.Context, s *site) error {
	for _, function := range []string{"report", "hello"} {
		if err := s.deployFrom(ctx, "large", function, largeManifest); err != nil {
			return err
		}
	}
	if _, err := s.get(ctx, 0, "report", c.fill); err != nil {
		return err
	}
	for node := range s.nodes {
		if _, err := s.get(ctx, node, "report", c.path); err != nil {
			return fmt.Errorf("a visitor who is alone: %w", err)
		}
	}

	c.visit(ctx, s, c.visitors)
	c.visit(ctx, s, 10*c.visitors)
	return nil
}

// visit sends the visitors within a second. Meanwhile, it watches the memory and another function that uses storage.
func (c crowd) visit(ctx context.Context, s *site, visitors int) {
	visiting, done := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	var peakKiB int
	var hello outcome

	watchers.Go(func() {
		for ; visiting.Err() == nil; time.Sleep(20 * time.Millisecond) {
			for _, pid := range s.pids() {
				peakKiB = max(peakKiB, anonymousKiB(pid))
			}
		}
	})
	watchers.Go(func() {
		for visiting.Err() == nil {
			o := s.offer(ctx, load{function: "hello", path: "/small", rate: 5, count: 5})
			hello.times, hello.errors = append(hello.times, o.times...), append(hello.errors, o.errors...)
		}
	})
	o := s.offer(ctx, load{function: "report", path: c.path + "?wait=3000", rate: float64(visitors), count: visitors})
	done()
	watchers.Wait()

	prefix := fmt.Sprintf("%d_visitors_", visitors)
	s.print(prefix+"peak_mib", float64(peakKiB>>10))
	s.printErrors(prefix+"errors", o)
	s.print(prefix+"errors_trials", float64(visitors))
	s.printErrors(prefix+"hello_errors", hello)
	s.print(prefix+"hello_errors_trials", float64(len(hello.times)+len(hello.errors)))
}

// anonymousKiB returns the memory of a process that the kernel cannot drop, or 0 if the process has ended.
func anonymousKiB(pid int) (size int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(rest, &size)
	return size
}
