package devcluster_test

import (
	"bytes"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/kv"
)

// A value written through one node is readable through another, is copied to a second region, and is on no disk outside
// the residency. It survives a stop of the primary, which has it again after restarting.
func TestBucketDataIsReplicatedOnlyWithinResidency(t *testing.T) {
	t.Parallel()
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "ams", "wdc"}})
	m, archive := hello(t, perigee.Policy{Residency: []string{"eu"}})
	m.State = map[string]perigee.Bucket{"cart": {}}
	deploy(t, f, m, archive)
	const secret = "what-nobody-in-Washington-may-have"
	primary, other, far := f.Members()[0], f.Members()[1], f.Members()[2]
	ask := func(through *devcluster.Member, method, value string) (string, error) {
		r, err := http.NewRequest(method, "http://bucket/anna", strings.NewReader(value))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := through.Client().Bucket(t.Context(), "hello", "cart", r)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		return string(b), err
	}
	if _, err := ask(other, "PUT", secret); err != nil {
		t.Fatal(err)
	}
	if got, err := ask(primary, "GET", ""); got != secret {
		t.Fatalf("read %q, %v", got, err)
	}
	if _, err := ask(far, "GET", ""); err == nil || !strings.Contains(err.Error(), "may not handle the state") {
		t.Errorf("through Washington: %v", err)
	}
	kept := func(role string, at *devcluster.Member) func() bool {
		return func() bool {
			s, err := f.Operator().State(t.Context(), "hello")
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range s.Buckets {
				if k.Role == role && k.Node == at.ID() && k.Keys == 1 {
					return true
				}
			}
			return false
		}
	}
	backup, err := f.Operator().Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if b, err := join.ReadBackup(backup); err != nil || len(b.Stateless) > 0 {
		t.Errorf("backup: %+v, %v", b, err)
	}
	backup.Close()
	await(t, "a copy in Amsterdam", kept(kv.KeptCopy, other))
	if err := primary.Stop(); err != nil {
		t.Fatal(err)
	}
	await(t, "the other one is home", kept(kv.KeptPrimary, other))
	if got, err := ask(other, "GET", ""); got != secret {
		t.Errorf("after the home stopped: %q, %v", got, err)
	}
	if err := f.Restart(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	await(t, "home again", kept(kv.KeptPrimary, primary))
	if got, err := ask(other, "GET", ""); got != secret {
		t.Errorf("home again: %q, %v", got, err)
	}
	for dir, want := range map[node.Dir]bool{primary.Dir: true, other.Dir: true, far.Dir: false} {
		if has := onDisk(t, dir, secret); has != want {
			t.Errorf("%s has the value: %v", dir, has)
		}
	}
}

var await = poll.Until

// onDisk reports whether any file below a directory contains a text.
func onDisk(t *testing.T, dir node.Dir, text string) (found bool) {
	t.Helper()
	err := filepath.WalkDir(string(dir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // the file was deleted meanwhile
		}
		b, err := os.ReadFile(path)
		found = found || (err == nil && bytes.Contains(b, []byte(text)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
