package node_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// keepsOnDisk reports whether a text is in a member's kept logs and requests.
func keepsOnDisk(m *devcluster.Member, text string) (found bool) {
	_ = filepath.WalkDir(filepath.Join(string(m.Dir), "logs"), func(path string, _ fs.DirEntry, _ error) error {
		content, _ := os.ReadFile(path) // it may be a directory, or have been deleted
		found = found || bytes.Contains(content, []byte(text))
		return nil
	})
	return found
}

func (f trafficFixture) lines(function string, s admin.Search) (lines []admin.LogLine) {
	f.t.Helper()
	noError(f.t, f.fra.Client().Logs(f.t.Context(), function, admin.LogsQuery{Search: s}, func(e admin.LogEvent) error {
		if e.Line != nil {
			lines = append(lines, *e.Line)
		}
		return nil
	}))
	return lines
}

func TestLogsAndFailedRequestsAreKeptUntilTheyAreErased(t *testing.T) {
	t.Parallel()
	f := newTrafficFixture(t)
	awaitDisk := func(m *devcluster.Member, text string, want bool) {
		t.Helper()
		eventually(t, time.Minute, "the files of "+string(m.ID())+" are up to date", func() error {
			if keepsOnDisk(m, text) != want {
				return fmt.Errorf("%s: want kept = %v", text, want)
			}
			return nil
		})
	}
	crashed := f.send(f.fra, "GET", "https://crash.localhost/", 502)
	thrown := f.send(f.fra, "GET", "https://shop.localhost/", 500)
	f.send(f.fra, "GET", "https://limited.localhost/", 200)
	awaitDisk(f.fra, f.send(f.fra, "GET", "https://limited.localhost/?token=secret", 429), true)
	awaitDisk(f.fra, crashed, true)
	awaitDisk(f.wdc, crashed, true)
	awaitDisk(f.fra, "secret", false)
	request, lines := f.lookUp(f.fra.Client(), crashed).Request, f.lines("crash", admin.Search{Host: "crash.localhost", Request: crashed})
	if len(request.Parts) == 0 || len(lines) != 1 || lines[0].Level != "ERROR" {
		t.Fatalf("got %+v and %+v", request, lines)
	}

	t.Log("a restart and a crash")
	noError(t, f.fra.Stop())
	noError(t, f.Restart(t.Context(), f.fra))
	noError(t, f.wdc.Kill())
	noError(t, f.Restart(t.Context(), f.wdc))
	eventually(t, time.Minute, "the line is back", func() error {
		if got := f.lines("crash", admin.Search{Text: "TRAP", Request: crashed}); !reflect.DeepEqual(got, lines) {
			return fmt.Errorf("got %+v, want %+v", got, lines)
		}
		return nil
	})
	if got := f.lookUp(f.fra.Client(), crashed).Request; !reflect.DeepEqual(got, request) {
		t.Errorf("got %+v, want %+v", got, request)
	}
	if ids, _ := f.recent(f.fra.Client(), admin.TailQuery{Search: admin.Search{Host: "shop.localhost", Text: "no cart"}}); !slices.Equal(ids, []string{thrown}) {
		t.Errorf("the search found %v", ids)
	}

	t.Log("backups and debug reports")
	for _, m := range f.Members() {
		report, err := m.Client().DebugReport(t.Context(), m.ID(), 0)
		noError(t, err)
		copied, err := json.Marshal(report)
		noError(t, err)
		backup, err := f.fra.Client().Backup(t.Context())
		noError(t, err)
		content, err := io.ReadAll(backup)
		noError(t, err)
		noError(t, backup.Close())
		if all := string(copied) + string(content); !strings.Contains(all, "crash") || strings.Contains(all, crashed) {
			t.Errorf("the backup lacks the function, or it or the report of %s has its request", m.ID())
		}
	}

	t.Log("erasing a host")
	results, err := f.fra.Client().EraseLogs(t.Context(), "", admin.Search{Host: "crash.localhost"})
	noError(t, err)
	for i, m := range f.Members() {
		if results[i].Records == 0 || results[i].Error != "" || keepsOnDisk(m, crashed) {
			t.Errorf("%s still has the request: %+v", m.ID(), results)
		}
	}

	t.Log("a narrower residency, and a removal")
	awaitDisk(f.fra, thrown, true)
	deploy(t, f.Cluster, pack(t, "shop", talker("last words"), perigee.Policy{Residency: []string{"wdc"}}))
	awaitDisk(f.fra, thrown, false)
	askIn(t, f.Cluster, f.wdc, "shop", "wdc")
	awaitDisk(f.wdc, "last words", true)
	_, err = f.Operator().Remove(t.Context(), "shop")
	noError(t, err)
	awaitDisk(f.wdc, "last words", false)
}
