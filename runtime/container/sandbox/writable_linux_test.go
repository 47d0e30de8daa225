package sandbox_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func needDisk(t *testing.T, c *sandbox.Client) {
	t.Helper()
	if reason := sandboxtest.NewProbe(t, c, sandbox.Spec{Disk: 1 << 20}).DiskFallback(); reason != "" {
		t.Skipf("needs kernel support: %s", reason)
	}
}

func TestFilesOnDiskNeedNoMemoryAndCanReplaceThoseOfTheImage(t *testing.T) {
	c, _ := newClient(t)
	needDisk(t, c)
	spec := sandbox.Spec{Memory: 128 << 20, Disk: 1 << 30, Layers: []sandbox.Layer{sandboxtest.Layer(t, file("cache/stale", "x"))}}
	p := sandboxtest.NewProbe(t, c, spec, "spool 160", "clear /cache", "ls /cache/*")
	wantLines(t, p.Run(), "[]")
	_, err := c.CheckFiles(t.Context(), true)
	must(t, err)
}

func TestFilesBeyondTheLimitEndTheInstance(t *testing.T) {
	c, _ := newClient(t)
	needDisk(t, c)
	for _, command := range []string{"fill 16", "spool 16"} {
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{Disk: 2 << 20}, command, "sleep")
		p.Run()
		wantLines(t, p.Exit().String(), "its files exceeded 2MiB: raise container.disk")
	}
}

func TestServiceErasesWrittenFiles(t *testing.T) {
	config := developmentConfig(t)
	service := startService(t, config)
	c := sandbox.NewClient(config.Socket, "node")
	needDisk(t, c)
	erased := func() bool {
		found, _ := filepath.Glob(config.Dir + "/*/scratch/*/upper/marker")
		return len(found) == 0
	}
	write := func() *sandboxtest.Probe {
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{Disk: 1 << 30}, "write /marker", "trap").Ready()
		if erased() {
			t.Fatal("the file is not on the disk")
		}
		return p
	}
	write().Close()
	poll.Within(t, sandboxtest.Timeout, "the file ends with its instance", erased)

	write()
	must(t, syscall.Kill(service.PID(), syscall.SIGKILL))
	<-service.Done()
	service = startService(t, config)
	if !erased() {
		t.Error("the file has survived a crash of the service")
	}

	write()
	must(t, service.Close())
	if !erased() {
		t.Error("the file has survived a stop of the service")
	}
}

func TestDatabasesAndUploadsAreFound(t *testing.T) {
	c, _ := newClient(t)
	database := "SQLite format 3\x00" + strings.Repeat(" ", 496)
	layers := []sandbox.Layer{sandboxtest.Layer(t, file("seed.db", database))}
	commands := []string{"chown /seed.db", "copy /seed.db /srv/orders"}
	for _, name := range strings.Fields(`/srv/shop.sqlite3-wal /www/uploads/ada/cv /www/pics/a.JPG /www/index.php /tmp/a.db
		/www/storage/framework/views/a /www/storage/logs/a /index/a.db`) {
		commands = append(commands, "copy /etc/hosts "+name)
	}
	for _, disk := range []int64{0, 1 << 30} {
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: layers, Disk: disk}, commands...)
		p.Run()
		wantLines(t, fmt.Sprint(p.Data(t.Context(), sandbox.DataQuery{Scratch: []string{"/index"}})), "{[/srv/orders /srv/shop.sqlite3] [/www/pics /www/uploads]} <nil>")
		wantLines(t, fmt.Sprint(p.Data(t.Context(), sandbox.DataQuery{Scratch: []string{"/srv"}, Ready: time.Now().Add(time.Hour)})), "{[/index/a.db] []} <nil>")
	}
}
