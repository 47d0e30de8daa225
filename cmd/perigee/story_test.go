package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.uber.org/goleak"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/testprog"
)

// The end-to-end scripts run the real program as separate processes on loopback addresses.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "admit" { // a test has started this binary as its compiler process
		os.Args = append(os.Args[:2], enginetest.CompilerArgs()...)
		main()
	}
	testscript.Main(withoutLeaks{m}, map[string]func(){"perigee": mainWithUnset})
}

// unsetValue marks a variable as removed, because testscript can only add variables.
const unsetValue = "(unset)"

func mainWithUnset() {
	for _, entry := range os.Environ() {
		if name, ok := strings.CutSuffix(entry, "="+unsetValue); ok {
			os.Unsetenv(name)
		}
	}
	main()
}

func unset(ts *testscript.TestScript, _ bool, names []string) {
	for _, name := range names {
		ts.Setenv(name, unsetValue)
	}
}

// withoutLeaks fails a run that leaves goroutines behind.
type withoutLeaks struct{ m *testing.M }

func (w withoutLeaks) Run() int {
	code := w.m.Run()
	if err := goleak.Find(); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// TestStory runs the end-to-end scripts in testdata/story. Besides testscript's own commands, a script can use:
//
//	until DURATION REGEXP COMMAND…   repeats a command until its output matches, for at most the duration
//	within DURATION COMMAND…         runs a command once, which must succeed within the duration
//	saveas NAME                      stores the output of the last command in $NAME
//	capture NAME REGEXP              stores the expression's group, matched against that output, in $NAME
//	guest KIND DIR                   creates a minimal function (guest_test.go)
//	hello DIR                        copies the built example into a directory
//	wasm FILE HEX…                   writes bytes to a file
//	edit FILE OLD NEW                replaces text in a file; \n in NEW is a newline
//	sigterm DIR                      sends SIGTERM to the last background command that was started in DIR
//	unset NAME…                      removes variables from the environment of perigee
//	unzip FILE                       extracts an archive, and prints its contents (debug_test.go)
//	visit ADDRESS HOST PATH STATUS   sends a request over HTTP, which must get that status
//
// Each script has its own home directory, and the ports $MESH, $HTTPS, $HTTP and $ADMIN, which are free on 127.0.0.1
// to 127.0.0.4. $LISTEN2 to $LISTEN4 are the mesh addresses of further nodes, and also work where only 127.0.0.1 exists.
// A script that names another address is skipped there. $ENGINE_CODE is the directory in which tests share compiled
// engines.
func TestStory(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("stories start real clusters; not in -short")
	}
	engineCode := enginetest.CodeDir(t)
	goCache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}

	testscript.Run(t, testscript.Params{
		Files:               selectStories(t),
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup: func(env *testscript.Env) error {
			env.Setenv("ENGINE_CODE", engineCode)
			// With the empty cache of a script's home directory, `go tool pprof` would compile for a minute.
			env.Setenv("GOCACHE", strings.TrimSpace(string(goCache)))
			env.Setenv("GOFLAGS", os.Getenv("GOFLAGS"))
			return setupStory(env)
		},
		Cmds: storyCommands(),
	})
}

func storyCommands() map[string]func(*testscript.TestScript, bool, []string) {
	return map[string]func(*testscript.TestScript, bool, []string){
		"until":   until,
		"within":  within,
		"saveas":  saveAs,
		"capture": capture,
		"guest":   writeGuest,
		"hello":   copyHello,
		"wasm":    writeWasm,
		"edit":    edit,
		"sigterm": sigterm,
		"unset":   unset,
		"unzip":   unzip,
		"visit":   visit,
	}
}

// mainStories are the scripts that `make test` runs. They cover the main paths, and the other scripts are long tests.
var mainStories = []string{"dev", "failover", "offline", "revisions", "secrets", "state", "upgrade"}

// selectStories returns the scripts to run, and reports each of the others as a skipped subtest.
func selectStories(t *testing.T) (files []string) {
	all, err := filepath.Glob("testdata/story/*.txt")
	if err != nil || len(all) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}

	for _, file := range all {
		name := strings.TrimSuffix(filepath.Base(file), ".txt")
		ips := otherLoopbacksIn(t, file)
		switch {
		case slices.Contains(mainStories, name):
			if len(ips) > 0 {
				t.Errorf("%s names %v, which macOS lacks: use $LISTEN2 to $LISTEN4", file, ips)
			}
		case !need.LongEnabled():
			t.Run(name, func(t *testing.T) { need.Long(t) })
		case !need.HasLoopback(ips...):
			t.Run(name, func(t *testing.T) { need.Loopback(t, ips...) })
		default:
			files = append(files, file)
		}
	}

	for _, name := range mainStories {
		files = append(files, "testdata/story/"+name+".txt")
	}
	slices.Sort(files)
	return files
}

// otherLoopbacks are the addresses of a script's second, third and fourth node, if the machine has them.
var otherLoopbacks = []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"}

func otherLoopbacksIn(t *testing.T, file string) []string {
	script, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(slices.Clone(otherLoopbacks), func(ip string) bool { return !strings.Contains(string(script), ip) })
}

// setupStory gives a script free ports and its own home directory.
func setupStory(env *testscript.Env) error {
	env.Defer(func() { endStrays(env.WorkDir) })
	env.Setenv("PERIGEE_HOME", filepath.Join(env.WorkDir, "home"))
	env.Setenv("HOME", filepath.Join(env.WorkDir, "home"))
	env.Setenv(yesEnvVar, "1") // many scripts drop stores on purpose
	for _, name := range []string{"MESH", "HTTPS", "HTTP", "ADMIN"} {
		port, err := freePort()
		if err != nil {
			return err
		}
		env.Setenv(name, port)
	}

	for i, ip := range otherLoopbacks {
		addr, err := furtherNodeAddr(ip, env.Getenv("MESH"))
		if err != nil {
			return err
		}
		env.Setenv(fmt.Sprint("LISTEN", i+2), addr)
	}
	return nil
}

// furtherNodeAddr returns ip with the first node's port, or another port of 127.0.0.1 if the machine lacks ip. The
// former is safer, because the tests of other packages also take ports of 127.0.0.1.
func furtherNodeAddr(ip, port string) (string, error) {
	if need.HasLoopback(ip) {
		return ip + ":" + port, nil
	}
	return freeport.Addr("127.0.0.1")
}

// endStrays kills the processes that still run in a directory. The successor of an upgraded node is not a child of the
// test.
func endStrays(dir string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		cwd, _ := os.Readlink(link)
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(link)))
		if err == nil && pid != os.Getpid() && (cwd == dir || strings.HasPrefix(cwd, dir+"/")) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// freePort finds a port that is free for TCP and UDP on all loopback addresses that scripts use.
func freePort() (string, error) {
	ips := []string{"127.0.0.1"}
	for _, ip := range otherLoopbacks {
		if need.HasLoopback(ip) {
			ips = append(ips, ip)
		}
	}
	return freeport.Port(ips...)
}

func until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: until DURATION REGEXP COMMAND…")
	}
	limit, err := time.ParseDuration(args[0])
	ts.Check(err)
	want, err := regexp.Compile(args[1])
	ts.Check(err)
	for start := time.Now(); ; {
		err := ts.Exec(args[2], args[3:]...)
		out := printed(ts)
		took := time.Since(start)
		switch {
		case took > limit:
			ts.Fatalf("%v did not print %q within %v: %v\n%s", args[2:], args[1], limit, err, out)
		case want.MatchString(out):
			ts.Logf("after %v", took.Round(10*time.Millisecond))
			return
		}
		// Each attempt starts a process, so back off during long waits.
		time.Sleep(min(50*time.Millisecond+took/4, 500*time.Millisecond))
	}
}

func within(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: within DURATION COMMAND…")
	}
	limit, err := time.ParseDuration(args[0])
	ts.Check(err)
	start := time.Now()
	err = ts.Exec(args[1], args[2:]...)
	if took := time.Since(start); err != nil || took > limit {
		ts.Fatalf("%v took %v, want success within %v: %v\n%s", args[1:], took, limit, err, printed(ts))
	}
}

// printed returns the output of the last command.
func printed(ts *testscript.TestScript) string { return ts.ReadFile("stdout") + ts.ReadFile("stderr") }

func capture(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: capture NAME REGEXP")
	}
	re, err := regexp.Compile(args[1])
	ts.Check(err)
	m := re.FindStringSubmatch(printed(ts))
	if len(m) != 2 {
		ts.Fatalf("no group of %q in what was printed", args[1])
	}
	ts.Setenv(args[0], m[1])
}

func saveAs(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: saveas NAME")
	}
	ts.Setenv(args[0], strings.TrimSpace(ts.ReadFile("stdout")))
}

func edit(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: edit FILE OLD NEW")
	}
	before := ts.ReadFile(args[0])
	if !strings.Contains(before, args[1]) {
		ts.Fatalf("%s does not contain %q", args[0], args[1])
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(strings.ReplaceAll(before, args[1], strings.ReplaceAll(args[2], `\n`, "\n"))), 0o644))
}

func sigterm(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: sigterm DIR")
	}
	for _, c := range slices.Backward(ts.BackgroundCmds()) {
		if c.Dir == ts.MkAbs(args[0]) {
			ts.Check(c.Process.Signal(syscall.SIGTERM))
			return
		}
	}
	ts.Fatalf("no background command was started in %s", args[0])
}

func copyHello(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: hello DIR")
	}
	wasm := testprog.Build(ts, testprog.Reactor, "../../examples/hello", ".")
	dir := ts.MkAbs(args[0])
	ts.Check(os.MkdirAll(dir, 0o755))
	ts.Check(os.WriteFile(filepath.Join(dir, "hello.wasm"), wasm, 0o644))
	ts.Check(os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte("name = \"hello\"\nwasm = \"hello.wasm\"\n"), 0o644))
}

func writeWasm(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: wasm FILE HEX…")
	}
	var b []byte
	_, err := fmt.Sscanf(strings.Join(args[1:], ""), "%x", &b)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), b, 0o644))
}
