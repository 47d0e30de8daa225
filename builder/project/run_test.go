package project

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "admit" {
		os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, enginetest.CompilerArgs()))
	}
	m.Run()
}

// TestSampleProjectsRunOnCluster deploys the projects in testdata to a cluster of two nodes.
// Each archive starts with steps of these forms:
//
//	deploy DIR [=> START ERROR]
//	deploy DIR => release: TEXT [| TEXT…]
//	deploy DIR => rejected: TEXT
//	rollback => TEXT
//	run WORD… => TEXT [| TEXT…]
//	append FILE LINE
//	secret FUNCTION NAME LINE…
//	startup => warning: TEXT [| TEXT…]
//	log => TEXT [| TEXT…]
//	VARIES PATH
//	LEAVE PATH [PATH]
//	METHOD PATH [Header:value…] [body:TEXT] => TEXT [| TEXT…]
//
// Requests go to the last function deployed. "STATUS BODY", followed by the headers, must contain each TEXT. The method
// CRON runs a schedule, and POLL repeats a GET until it matches. internal/test/apps compares with reference runtimes.
// HTTP1 is a GET without HTTP/2.
// LEAVE disconnects once the response has begun, or once the second path responds with "begun".
// VARIES expects three different bodies. The step startup gives "warning: none" if there is none.
// In a header or body, ␣ is a space. In a body, ↵ ends a line.
// In the files, $GUEST stands for the directory of the guest module.
func TestSampleProjectsRunOnCluster(t *testing.T) {
	need.Long(t)
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"},
		Regions: []perigee.Region{"fra", "ams"}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	inputs.Tree(t, "../../guest")
	guest, err := filepath.Abs("../../guest")
	if err != nil {
		t.Fatal(err)
	}
	archives, _ := filepath.Glob("testdata/*.txtar") // the pattern is valid
	for _, file := range archives {
		t.Run(filepath.Base(file), func(t *testing.T) {
			if filepath.Base(file) == "commands.txtar" { // the story of that name covers the main path
				need.VeryLong(t)
			}
			archive, err := txtar.ParseFile(file)
			if err != nil {
				t.Fatal(err)
			}
			tree := files{}
			for _, f := range archive.Files {
				tree[f.Name] = strings.ReplaceAll(string(f.Data), "$GUEST", filepath.ToSlash(guest))
			}
			s := session{t: t, cluster: cluster, dir: tree.write(t)}
			for line := range strings.Lines(string(archive.Comment)) {
				step, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
				if dir, ok := strings.CutPrefix(step, "deploy "); ok {
					s.deploy(dir, want)
				} else if words, ok := strings.CutPrefix(step, "run "); ok {
					s.run(strings.Fields(words), want)
				} else if words, ok := strings.CutPrefix(step, "append "); ok {
					s.appendLine(words)
				} else if words, ok := strings.CutPrefix(step, "secret "); ok {
					s.setSecret(strings.Fields(words))
				} else if step == "rollback" {
					s.rollBack(want)
				} else if step == "log" {
					s.contains(step, s.log(), want)
				} else if step == "startup" {
					startup, err := cluster.Operator().Startup(t.Context(), s.function, false)
					s.check(err)
					s.contains(step, "warning: "+cmp.Or(startup.Warning, "none"), want)
				} else if path, ok := strings.CutPrefix(step, "VARIES "); ok {
					s.expectVarying(path)
				} else if paths, ok := strings.CutPrefix(step, "LEAVE "); ok {
					s.leave(strings.Fields(paths))
				} else if step != "" && step[0] != '#' {
					s.expect(strings.Fields(step), want)
				}
			}
			if t.Failed() {
				s.printLog()
			}
		})
	}
}

type session struct {
	t             *testing.T
	cluster       *devcluster.Cluster
	dir, function string
}

func (s *session) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *session) deploy(dir, wantOutput string) {
	p, err := Load(filepath.Join(s.dir, dir), Options{})
	s.check(err)
	rejection, rejected := strings.CutPrefix(wantOutput, "rejected: ")
	archive, err := p.Pack(nil)
	if rejected && err != nil {
		s.contains("pack "+dir, err.Error(), rejection)
		return
	}
	s.check(err)
	s.function = p.Manifest.Name
	ctx, operator := s.t.Context(), s.cluster.Operator()
	var output []byte
	_, err = operator.DeployWith(ctx, admin.DeployOptions{Rollout: placement.RolloutAll}, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), archive.Open(), func(e admin.DeployEvent) {
		output = append(output, e.Data...)
	})
	if rejected {
		s.contains("deploy "+dir, fmt.Sprint(err), rejection)
		return
	} else if want, ok := strings.CutPrefix(wantOutput, "release: "); ok {
		s.contains("deploy "+dir, string(output), want)
	} else if wantOutput != "" {
		if start, ok := errors.AsType[*admin.StartError](err); !ok || !strings.Contains(start.Output, wantOutput) {
			s.t.Errorf("deploy %s: got %v, want a start error with %q", dir, err, wantOutput)
		}
		return
	}
	s.check(err)
	for deadline := time.Now().Add(5 * time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if status, _, err := operator.Function(ctx, s.function); err == nil && status.Ready() {
			return
		}
	}
	s.t.Fatalf("%s did not become ready", s.function)
}

func (s *session) setSecret(words []string) {
	value := strings.Join(words[2:], "\n")
	_, _, err := s.cluster.Operator().SetSecret(s.t.Context(), words[0], words[1], []byte(value), &perigee.Policy{})
	s.check(err)
}

func (s *session) rollBack(want string) {
	_, err := s.cluster.Operator().Rollback(s.t.Context(), s.function, admin.DeployOptions{Rollout: placement.RolloutAll})
	s.contains("rollback", fmt.Sprint(err), want)
}

func (s *session) contains(step, got, want string) {
	for text := range strings.SplitSeq(want, " | ") {
		if !strings.Contains(got, text) {
			s.t.Errorf("%s: want %s, got %s", step, text, got)
		}
	}
}

func (s *session) run(args []string, want string) {
	ctx, operator := s.t.Context(), s.cluster.Operator()
	fn, _, err := operator.Function(ctx, s.function)
	s.check(err)
	signed, err := operator.SignCommand(ctx, command.Request{
		Node: s.cluster.Members()[1].ID(), ID: strings.ToLower(rand.Text()), Function: s.function, Revision: fn.Live.ID, Args: args, Timeout: 2 * time.Minute,
	})
	s.check(err)
	output := map[bool]string{}
	info, err := command.Follow(ctx, command.Cursor{Start: true}, func(ctx context.Context, at command.Cursor) (command.Status, error) {
		return operator.CallCommand(ctx, s.function, command.Call{Signed: signed, Cursor: at})
	}, func(status command.Status) {
		for _, c := range status.Output {
			output[c.Stderr] += string(c.Data)
		}
	})
	s.check(err)
	result := cmp.Or(info.Error, fmt.Sprint("status ", info.Exit))
	s.contains(fmt.Sprint("run ", args), fmt.Sprintf("%s\nstdout: %s\nstderr: %s", result, output[false], output[true]), want)
}

func (s *session) appendLine(words string) {
	name, line, _ := strings.Cut(words, " ")
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	s.check(err)
	s.check(os.WriteFile(filepath.Join(s.dir, name), append(text, line+"\n"...), 0o600))
}

func (s *session) expectVarying(path string) {
	bodies := map[string]bool{}
	for range 3 {
		body, _, _ := strings.Cut(s.request(http.MethodGet, path, nil), " map[")
		bodies[body] = true
	}
	if len(bodies) < 3 {
		s.t.Errorf("VARIES %s: got %v", path, bodies)
	}
}

func (s *session) leave(paths []string) {
	ctx, leave := context.WithCancel(s.t.Context())
	defer leave()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+s.function+".localhost"+paths[0], nil)
	s.check(err)
	client := s.cluster.Client(s.cluster.Members()[0])
	defer client.CloseIdleConnections()
	var sending sync.WaitGroup
	sending.Go(func() {
		if resp, err := client.Do(r); err == nil {
			resp.Body.Close()
		}
	})
	if len(paths) > 1 {
		s.expect([]string{"POLL", paths[1]}, "200 begun")
		leave()
	}
	sending.Wait()
}

func (s *session) expect(step []string, want string) {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		got, matches := s.request(step[0], step[1], step[2:]), true
		for text := range strings.SplitSeq(want, " | ") {
			matches = matches && strings.Contains(got, text)
		}
		if matches {
			return
		}
		if step[0] != "POLL" || time.Now().After(deadline) {
			s.t.Errorf("%s: want %s, got %s", step, want, got)
			return
		}
	}
}

func (s *session) request(method, path string, fields []string) string {
	header := http.Header{}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, ":")
		header.Add(name, strings.ReplaceAll(value, "␣", " "))
	}
	r, err := http.NewRequestWithContext(s.t.Context(), method, "https://"+s.function+".localhost"+path, strings.NewReader(strings.ReplaceAll(header.Get("body"), "↵", "\r\n")))
	s.check(err)
	r.Header = header
	client := s.cluster.Client(s.cluster.Members()[0])
	defer client.CloseIdleConnections()
	send := client.Transport.RoundTrip
	switch method {
	case "POLL":
		r.Method = http.MethodGet
	case "HTTP1":
		r.Method = http.MethodGet
		client.Transport.(*http.Transport).ForceAttemptHTTP2 = false
	case "CRON":
		r.Method = http.MethodPost
		header.Set("Perigee-Trigger", perigee.TriggerCron)
		send = func(r *http.Request) (*http.Response, error) {
			return s.cluster.Operator().Invoke(r.Context(), s.function, r)
		}
	}
	resp, err := send(r)
	s.check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	s.check(err)
	return fmt.Sprintf("%d %s %v", resp.StatusCode, body, resp.Header)
}

func (s *session) printLog() { s.t.Log(s.log()) }

func (s *session) log() string {
	var text strings.Builder
	s.check(s.cluster.Operator().Logs(s.t.Context(), s.function, admin.LogsQuery{}, func(e admin.LogEvent) error {
		if e.Line != nil {
			fmt.Fprintln(&text, e.Line.Text)
		}
		return nil
	}))
	return text.String()
}
