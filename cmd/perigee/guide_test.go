package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// guideBlockPattern matches a heading, or a code block with the paragraph before it.
var guideBlockPattern = regexp.MustCompile("(?m)^## .*$|(?:^(.*)\n\n)?^```(\\w+)\n((?s:.*?))```")

// guideFilePattern finds the name of the file at the end of a paragraph.
var guideFilePattern = regexp.MustCompile("`([\\w.]+)`:$")

// TestDeploymentGuideCommandsGiveDocumentedOutput follows docs/deploy/deploying.md on a cluster of three nodes. It saves each
// code block to the file that the paragraph before it names, and runs each line of a shell block as a process. A
// comment "prints: TEXT" or "fails: TEXT" gives the expected result. The only change is that `perigee dev` gets free
// ports.
func TestDeploymentGuideCommandsGiveDocumentedOutput(t *testing.T) {
	need.VeryLong(t)
	need.Tool(t, "git")
	t.Parallel()
	text, err := os.ReadFile("../../docs/deploy/deploying.md")
	if err != nil {
		t.Fatal(err)
	}
	r := newGuideReader(t)
	for _, block := range guideBlockPattern.FindAllStringSubmatch(string(text), -1) {
		switch paragraph, language, body := block[1], block[2], block[3]; language {
		case "":
			r.stopDev()
		case "sh":
			r.runBlock(body)
		case "yaml":
			r.runPreviewWorkflow(body)
		default:
			file := guideFilePattern.FindStringSubmatch(paragraph)
			if file == nil {
				t.Fatalf("the paragraph before this block does not end with a file name:\n%s", body)
			}
			r.save(file[1], body)
		}
	}
	for _, step := range []string{"new", "dev", "deploy --env staging", "deploy --preview", "deploy --split 10", "promote", "rollback"} {
		if !strings.Contains(r.transcript, "perigee "+step) {
			t.Errorf("the guide did not run perigee %s", step)
		}
	}
}

// guideReader acts as a reader of the guide, with an operator's login.
type guideReader struct {
	t          *testing.T
	cluster    *devcluster.Cluster
	dir        string   // the shell's working directory
	env        []string // the shell's variables
	credential string   // the output of `key create --ci`
	stopDev    func()
	transcript string
}

func newGuideReader(t *testing.T) *guideReader {
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, Regions: []perigee.Region{"fra", "ams", "lhr"},
		PlainHTTP: true, NoLatency: true, TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})

	r := newLocalGuideReader(t)
	r.cluster = cluster
	token, err := cluster.Operator().CreateToken(t.Context(), admin.TokenSpec{Kind: record.TokenOperator})
	if err != nil {
		t.Fatal(err)
	}
	r.expect("perigee login "+token.SecretString(), "", r.env)
	return r
}

// newLocalGuideReader returns a reader who has no cluster, and uses `perigee dev`.
func newLocalGuideReader(t *testing.T) *guideReader {
	code, home := enginetest.CodeDir(t), t.TempDir()
	// `perigee dev` finds the compiled engine in the cache directory, which is below HOME on macOS.
	for _, cache := range []string{filepath.Join(home, ".cache", "perigee"), filepath.Join(home, "Library", "Caches", "perigee")} {
		if err := os.MkdirAll(cache, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(code, filepath.Join(cache, "code")); err != nil {
			t.Fatal(err)
		}
	}
	// TestMain has put this program on the PATH as perigee.
	r := &guideReader{t: t, dir: t.TempDir(), env: []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home}, stopDev: func() {}}
	t.Cleanup(func() { r.stopDev() })
	return r
}

func (r *guideReader) save(file, text string) {
	if err := os.WriteFile(filepath.Join(r.dir, file), []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

func (r *guideReader) runBlock(block string) {
	env := r.env
	for line := range strings.Lines(block) {
		command, comment, _ := strings.Cut(line, "# ")
		command, comment = strings.TrimSpace(command), strings.TrimSpace(comment)
		r.transcript += command + "\n"
		r.t.Logf("$ %s", strings.TrimSpace(line))
		switch dir, isCd := strings.CutPrefix(command, "cd "); {
		case comment == "in the CI job":
			env = []string{r.env[0], "PERIGEE_CREDENTIAL=" + r.credential}
		case isCd:
			r.dir = filepath.Join(r.dir, dir)
		case command == "perigee dev":
			r.startDev(command+" --port 0", r.changeLocalSecret)
		case strings.HasSuffix(command, " --ci"):
			r.credential = strings.TrimSpace(r.expect(command, comment, env))
		case strings.HasPrefix(command, "perigee split "):
			stop := r.sendTraffic()
			r.expect(command, comment, env)
			stop()
		default:
			r.expect(command, comment, env)
		}
	}
}

// runPreviewWorkflow runs the two perigee steps of the workflow for pull requests, with the variables of a job.
func (r *guideReader) runPreviewWorkflow(workflow string) {
	steps := regexp.MustCompile(`run: (perigee .*)`).FindAllStringSubmatch(workflow, -1)
	if len(steps) != 2 {
		r.t.Fatalf("want a step that deploys and one that removes, got %q", steps)
	}
	deploy, remove := steps[0][1], steps[1][1]
	env := []string{r.env[0], "PERIGEE_CREDENTIAL=" + r.credential, "GITHUB_HEAD_REF=fix/total", "GITHUB_REF_NAME=7/merge", "RUNNER_TEMP=" + r.t.TempDir()}

	r.expect(remove, "prints: nothing to remove", env) // the deploy may have failed
	r.expect(deploy, "", env)

	var result struct{ Function struct{ URLs []string } }
	output := r.expect(`cat "$RUNNER_TEMP/deploy.json"`, "", env)
	if err := json.Unmarshal([]byte(output), &result); err != nil || !strings.HasPrefix(strings.Join(result.Function.URLs, " "), "https://shop-preview-fix-total-") {
		r.t.Fatalf("the comment would have the URLs %q: %v", result.Function.URLs, err)
	}

	r.expect(remove, "prints: with its state and secrets", env)
	r.expect(remove, "", env)
}

// expect runs a command, checks it against its comment, and returns its standard output. Only invoke and tail are repeated,
// because a change takes a moment to reach all nodes.
func (r *guideReader) expect(command, comment string, env []string) string {
	outcome, want, _ := strings.Cut(comment, ": ")
	if !slices.Contains([]string{"", "prints", "fails"}, outcome) {
		r.t.Fatalf("%s: unknown comment %q", command, comment)
	}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		var stdout, stderr strings.Builder
		c := shell(r.t.Context(), r.dir, command)
		c.Env, c.Stdout, c.Stderr = env, &stdout, &stderr
		err := c.Run()
		output := stdout.String() + stderr.String()
		if (err != nil) == (outcome == "fails") && strings.Contains(output, want) && !strings.Contains(output, "has served no requests") {
			r.t.Log(output)
			return stdout.String()
		}
		if (!strings.Contains(command, " invoke ") && !strings.Contains(command, " tail ")) || time.Now().After(deadline) {
			r.t.Fatalf("%s: %v, want %q\n%s", command, err, comment, output)
		}
	}
}

// changeLocalSecret complements the guide, which changes only a variable, and in the other file.
func (r *guideReader) changeLocalSecret() {
	r.save(".dev.vars", "API_KEY=live_local\r\n")
	r.expect("perigee --context dev invoke shop", "prints: (live mode)", r.env)
}

// startDev starts `perigee dev`, and returns its output so far. stopDev calls beforeStop, unless the test has failed.
func (r *guideReader) startDev(command string, beforeStop func()) string {
	var output log
	c := exec.Command("sh", "-c", "exec "+command)
	c.Dir, c.Env, c.Stdout, c.Stderr = r.dir, r.env, &output, &output
	if err := c.Start(); err != nil {
		r.t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- c.Wait() }()
	r.stopDev = func() {
		r.stopDev = func() {}
		defer func() {
			_ = c.Process.Signal(syscall.SIGINT) // it may have exited
			if err := <-exited; err != nil || r.t.Failed() {
				r.t.Errorf("%s: %v\n%s", command, err, output.String())
			}
		}()
		if !r.t.Failed() {
			beforeStop()
		}
	}
	for deadline := time.Now().Add(10 * time.Minute); !strings.Contains(output.String(), "try it:"); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) || len(exited) > 0 {
			r.t.Fatalf("%s did not deploy the function", command)
		}
	}
	return output.String()
}

// sendTraffic requests the cart from every gateway, as many different clients, until stop is called.
func (r *guideReader) sendTraffic() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		transport := &http.Transport{}
		defer transport.CloseIdleConnections()
		members := r.cluster.Members()
		for i := 0; ctx.Err() == nil; i++ {
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+members[i%len(members)].Node().HTTPAddr()+"/cart", nil) // the URL is valid
			request.Host = "shop.localhost"
			request.Header.Set("X-Forwarded-For", fmt.Sprintf("198.18.%d.%d", i>>8&255, i&255))
			if response, err := transport.RoundTrip(request); err == nil {
				_, _ = io.Copy(io.Discard, response.Body) // the split's counts show the outcome
				response.Body.Close()
			}
			time.Sleep(5 * time.Millisecond)
		}
	}()
	return func() { cancel(); <-done }
}
