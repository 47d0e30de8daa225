package geo

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestGuidesScriptInstallsDatabaseAndKeepsItIfRefreshFails(t *testing.T) {
	need.Tool(t, "curl")
	need.Tool(t, "gunzip")
	guide, err := os.ReadFile("../../docs/operate/gateways.md")
	if err != nil {
		t.Fatal(err)
	}
	script := string(regexp.MustCompile("#!/bin/sh[^`]+db-ip[^`]+").Find(guide))

	dir, whole := t.TempDir(), embeddedCountryDBGzip
	for i, download := range [][]byte{whole, whole[:1000], whole} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(download) }))
		local := regexp.MustCompile(`https://[^/]+`).ReplaceAllString(script, server.URL)
		cmd := exec.Command("sh", "-c", strings.ReplaceAll(local, "/etc/perigee", dir))
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // no proxy
		out, err := cmd.CombinedOutput()
		server.Close()
		if (err == nil) != (len(download) == len(whole)) {
			t.Fatalf("download %d: %v\n%s", i, err, out)
		}

		l := New(Config{Databases: []string{filepath.Join(dir, "city.mmdb")}, Logger: slog.New(slog.DiscardHandler)})
		if problems := l.Problems(); len(problems) > 0 {
			t.Errorf("after download %d: %v", i, problems)
		}
		if l.LocatesCities() {
			t.Error("a table of countries counts as a city database")
		}
	}
}
