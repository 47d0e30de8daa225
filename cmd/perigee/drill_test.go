package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/s3test"
)

// TestRecoveryDrill runs three scripts against SeaweedFS. Each gets the commands of the drill in docs/operate/restore.md as
// enable.sh and recover.sh, and has these commands besides those of TestStory:
//
//	now NAME        stores the time in $NAME
//	damage TEXT     changes a byte of the largest object whose key contains the text
//	outage [TEXT]   makes $ENDPOINT refuse the requests whose path contains the text, or none
//
// The nodes use the server directly. Restores use $ENDPOINT, which fails the test if they write.
func TestRecoveryDrill(t *testing.T) {
	need.Long(t)
	t.Parallel()
	blocks, server := drillBlocks(t), s3test.Start(t)
	proxy := server.Proxy()
	t.Cleanup(proxy.Close)
	commands := storyCommands()
	commands["now"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Setenv(args[0], time.Now().Format(time.RFC3339Nano))
	}
	commands["damage"] = func(ts *testscript.TestScript, _ bool, args []string) { ts.Check(damageObject(t, server, args[0])) }
	commands["outage"] = func(_ *testscript.TestScript, _ bool, args []string) {
		proxy.Inject(func(r *http.Request, _ []byte) s3test.Fault {
			if r.Method != http.MethodGet && r.Method != http.MethodHead {
				t.Errorf("a restore sent %s %s", r.Method, r.URL)
			}
			if len(args) > 0 && strings.Contains(r.URL.Path, args[0]) {
				return s3test.Refuse
			}
			return s3test.Pass
		})
	}
	testscript.Run(t, testscript.Params{
		Files:               []string{"testdata/drill.txt", "testdata/outdatedbackup.txt", "testdata/forkedbackup.txt"},
		RequireExplicitExec: true,
		Cmds:                commands,
		Setup: func(env *testscript.Env) error {
			env.Setenv("BACKUP", "s3://"+server.Bucket+"/"+server.Prefix)
			env.Setenv("ENDPOINT", proxy.Endpoint)
			env.Setenv("KEYS", server.Credentials)
			for name, text := range map[string]string{
				"enable.sh":  blocks[0],
				"recover.sh": strings.Join(blocks[2:], ""),
				"vault.toml": fmt.Sprintf("[[s3_services]]\nname = 'vault'\nregion = 'fra'\nendpoint = %q\nbucket = %q\nprefix = %q\ncredentials = %q\n",
					server.Endpoint, server.Bucket, server.Prefix, server.Credentials),
			} {
				if err := os.WriteFile(filepath.Join(env.WorkDir, name), []byte(text), 0o600); err != nil {
					return err
				}
			}
			return setupStory(env)
		},
	})
}

// drillBlocks returns the shell blocks of the manual's first section. The second one sets the reader's own values.
func drillBlocks(t *testing.T) (blocks []string) {
	page, err := os.ReadFile("../../docs/operate/restore.md")
	if err != nil {
		t.Fatal(err)
	}
	section := strings.Split(string(page), "\n## ")[1]
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, m[1])
	}
	variables := regexp.MustCompile(`^\s*BACKUP=.*\s*ENDPOINT=.*\s*REGION=.*\s*LISTEN=.*\s*$`)
	if !strings.HasPrefix(section, "Recovery drill") || len(blocks) < 3 || !variables.MatchString(blocks[1]) {
		t.Fatalf("docs/operate/restore.md does not open with the expected drill: %q", blocks)
	}
	return blocks
}

func damageObject(t *testing.T, s *s3test.Server, text string) error {
	var largest minio.ObjectInfo
	for o := range s.Client.ListObjects(t.Context(), s.Bucket, minio.ListObjectsOptions{Recursive: true}) {
		if strings.Contains(o.Key, text) && o.Size > largest.Size {
			largest = o
		}
	}
	r, err := s.Client.GetObject(t.Context(), s.Bucket, largest.Key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer r.Close()
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	content[len(content)/2]++
	_, err = s.Client.PutObject(t.Context(), s.Bucket, largest.Key, bytes.NewReader(content), largest.Size, minio.PutObjectOptions{})
	return err
}
