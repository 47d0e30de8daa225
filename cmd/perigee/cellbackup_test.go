package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/s3test"
)

func TestBackupFileRestoresObjectsThatWereMoving(t *testing.T) {
	need.Long(t)
	t.Parallel()
	runCellBackup(t, "files.txt", "", storyCommands())
}

func TestPendingAndLostCellsAreLoadedFromBackupFile(t *testing.T) {
	needCellBackups(t)
	runCellBackup(t, "pending.txt", "", storyCommands())
}

func needCellBackups(t *testing.T) {
	if os.Getenv("PERIGEE_CELL_BACKUPS") == "" {
		t.Skip("very long test: run `make test-cell-backups`")
	}
}

// In the script, `outage TEXT [METHOD]` refuses the requests whose path contains the text, and `outage` ends that.
func TestContinuousBackupRestoresObjectsThatWereMoving(t *testing.T) {
	needCellBackups(t)
	proxy := s3test.Start(t).Proxy()
	t.Cleanup(proxy.Close)
	var services string
	for name, region := range map[string]string{"us": "wdc", "eu": "fra"} {
		services += fmt.Sprintf("[[s3_services]]\nname = %q\nprefix = %[1]q\nregion = %q\nendpoint = %q\nbucket = %q\ncredentials = %q\n",
			name, region, proxy.Endpoint, proxy.Bucket, proxy.Credentials)
	}
	commands := storyCommands()
	commands["now"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Setenv(args[0], time.Now().Format(time.RFC3339Nano))
	}
	commands["outage"] = func(_ *testscript.TestScript, _ bool, args []string) {
		proxy.Inject(func(r *http.Request, _ []byte) s3test.Fault {
			if len(args) > 0 && strings.Contains(r.URL.Path, args[0]) && (len(args) == 1 || r.Method == args[1]) {
				return s3test.Refuse
			}
			return s3test.Pass
		})
	}
	runCellBackup(t, "continuous.txt", services, commands)
}

// runCellBackup runs a script of testdata/cellbackup after setup.txt. The command `prepare` gives the node in the current
// directory the settings and the compiled engines.
func runCellBackup(t *testing.T, name, settings string, commands map[string]func(*testscript.TestScript, bool, []string)) {
	const dir = "testdata/cellbackup/"
	code, script := enginetest.CodeDir(t), filepath.Join(t.TempDir(), name)
	setup, errSetup := os.ReadFile(dir + "setup.txt")
	steps, errSteps := os.ReadFile(dir + name)
	if err := errors.Join(errSetup, errSteps, os.WriteFile(script, append(setup, steps...), 0o600)); err != nil {
		t.Fatal(err)
	}
	commands["prepare"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		ts.Check(os.RemoveAll(ts.MkAbs("data/code")))
		ts.Check(os.Symlink(code, ts.MkAbs("data/code")))
		ts.Check(os.WriteFile(ts.MkAbs("node.toml"), []byte(ts.ReadFile("node.toml")+settings), 0o600))
	}
	testscript.Run(t, testscript.Params{
		Files:               []string{script},
		RequireExplicitExec: true,
		Cmds:                commands,
		Setup: func(env *testscript.Env) error {
			env.Setenv("ENGINE_CODE", code)
			env.Setenv("UNIQUE", objectid.New("Room", objectid.Anywhere).InCell("Room", 1).String())
			return errors.Join(os.CopyFS(env.WorkDir, os.DirFS(dir)), setupStory(env))
		},
	})
}
