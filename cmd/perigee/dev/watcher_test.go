package dev

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/perigee-edge/perigee/builder/project"
)

func polledNames(p *poller) (names []string) {
	for _, c := range p.poll() {
		names = append(names, filepath.Base(c.file))
	}
	slices.Sort(names)
	return names
}

func TestPollerFindsChangesWithoutEvents(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"perigee.toml", "public/old.html", "public/same.html"} {
		write(t, filepath.Join(dir, name), "")
	}
	p := newPoller(dir)

	for _, name := range []string{"perigee.toml", "public/blog/new.html", "node_modules/a/index.js", "dev.log"} {
		write(t, filepath.Join(dir, name), "changed")
	}
	if err := os.Remove(filepath.Join(dir, "public/old.html")); err != nil {
		t.Fatal(err)
	}
	p.pace = pacer{}
	if got := polledNames(p); !slices.Equal(got, []string{"new.html", "old.html", "perigee.toml"}) {
		t.Errorf("a scan found %v", got)
	}

	p.pace.next = time.Now().Add(time.Hour)
	write(t, filepath.Join(dir, "perigee.toml"), "changed again")
	if got := polledNames(p); !slices.Equal(got, []string{"perigee.toml"}) {
		t.Errorf("between scans, found %v", got)
	}

	p.pace = pacer{}
	if got := polledNames(p); got != nil {
		t.Errorf("found %v again", got)
	}
}

func TestEditedSourceFileDoesNotWaitForScan(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "perigee.toml"), "name = 'shop'\nsource = 'app.js'")
	write(t, filepath.Join(dir, "app.js"), "export { default } from './lib/handler.js'")
	write(t, filepath.Join(dir, "lib/handler.js"), "export default { fetch() {} }")
	p, err := project.Load(dir, project.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Pack(nil); err != nil {
		t.Fatal(err)
	}

	f := function{session: &session{}, watcher: &watcher{poller: newPoller(p.Dir)}}
	f.watcher.poller.pace.next = time.Now().Add(time.Hour)
	f.trackInputs(p)

	write(t, filepath.Join(dir, "lib/handler.js"), "export default {}")
	if got := polledNames(f.watcher.poller); !slices.Equal(got, []string{"handler.js"}) {
		t.Errorf("between scans, found %v", got)
	}
}

func TestWatcherPollsAfterRefusedWatch(t *testing.T) {
	dir := t.TempDir()
	var notes strings.Builder
	w := startWatcher(dir, &notes)
	defer w.close()

	w.giveUpEvents(syscall.ENOSPC)
	write(t, filepath.Join(dir, "index.html"), "")
	select {
	case changes := <-w.polled:
		if filepath.Base(changes[0].file) != "index.html" || !strings.Contains(notes.String(), "is polled") {
			t.Errorf("got %v and the notes %q", changes, notes.String())
		}
	case <-time.After(time.Minute):
		t.Error("the new file was not found")
	}
}

func TestMovedDirectoryCausesOneDeploy(t *testing.T) {
	w := watcher{replacedAt: map[string]time.Time{}}
	w.follow(fsnotify.Event{Name: "./public/blog", Op: fsnotify.Create})

	before, after := time.Now().Add(-time.Minute), time.Now().Add(time.Minute)
	file := filepath.FromSlash("public/blog/2026/a.html")
	if w.isNews(polledChange{file: file, modified: before, since: before}) {
		t.Error("the file came with its directory")
	}
	if !w.isNews(polledChange{file: file, modified: after, since: before}) || !w.isNews(polledChange{file: file, modified: before, since: after}) {
		t.Error("the file was changed after its directory had been created")
	}
}
