// Command source measures JavaScript and Python functions and prints "name value" lines, which bench/README.md explains.
// Run it with `make bench-source`, which installs its dependencies.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: source PERIGEE [start] [deploy] [python] [fastapi] [save]")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench-source:", err)
		os.Exit(1)
	}
}

// benchEnv holds the paths shared by all benchmarks.
type benchEnv struct {
	perigeeBinary, dir string
	codeCacheDir       string // XDG_CACHE_HOME of the child processes
}

func run(perigee string, only []string) (err error) {
	b := &benchEnv{codeCacheDir: os.Getenv("XDG_CACHE_HOME")}
	if b.perigeeBinary, err = filepath.Abs(perigee); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "perigee-bench-source-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	for _, f := range []struct {
		name string
		take func() error
	}{{"start", b.measureStarts}, {"deploy", b.measureDeploys}, {"python", b.measurePython}, {"fastapi", b.measureFastAPIReload}, {"save", b.measureSaveCost}} {
		if len(only) > 0 && !slices.Contains(only, f.name) {
			continue
		}
		if err := f.take(); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	return nil
}

func printResult(name string, value float64, digits int) {
	fmt.Printf("%s %.*f\n", name, digits, value)
}

// devProcess is a running `perigee dev`.
type devProcess struct {
	cmd       *exec.Cmd
	httpURL   string // http://localhost:PORT
	httpsPort string // the port for HTTPS
	stderr    *output
}

// output collects what a process prints. It is safe for concurrent use.
type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

var (
	httpURLPattern   = regexp.MustCompile(`open: +(http://localhost:\d+)`)
	httpsPortPattern = regexp.MustCompile(`https://[a-z0-9-]+\.localhost:(\d+)`)
)

// startDev starts `perigee dev` and waits until it has printed its URLs.
func (b *benchEnv) startDev(args ...string) (*devProcess, error) {
	s := &devProcess{cmd: exec.Command(b.perigeeBinary, append([]string{"dev", "--port", "0"}, args...)...), stderr: &output{}}
	s.cmd.Env = append(os.Environ(), "PERIGEE_HOME="+filepath.Join(b.dir, "home"), "XDG_CACHE_HOME="+b.codeCacheDir)
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	s.cmd.Stderr = s.stderr
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if m := httpURLPattern.FindStringSubmatch(lines.Text()); m != nil {
			s.httpURL = m[1]
		}
		if m := httpsPortPattern.FindStringSubmatch(lines.Text()); m != nil {
			s.httpsPort = m[1]
		}
		if strings.HasPrefix(lines.Text(), "stop:") {
			go func() { _, _ = io.Copy(io.Discard, out) }()
			return s, nil
		}
	}
	return nil, fmt.Errorf("perigee dev exited: %v\n%s", s.cmd.Wait(), s.stderr)
}

func (s *devProcess) stop() {
	_ = s.cmd.Process.Signal(syscall.SIGINT)
	_ = s.cmd.Wait()
}

// waitForBody polls a URL until the response body equals want.
func waitForBody(url, want string, limit time.Duration) error {
	return pollBody(url, want, limit, 2*time.Millisecond)
}

// pollBody is waitForBody with the given pause between requests.
func pollBody(url, want string, limit, pause time.Duration) error {
	last := ""
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(pause) {
		resp, err := http.Get(url)
		if err != nil {
			return err
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err == nil && string(text) == want {
			return nil
		}
		last = string(text)
	}
	return fmt.Errorf("%s returned %.300q, want %q", url, last, want)
}

func (b *benchEnv) writeFile(name, text string) string {
	file := filepath.Join(b.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
		panic(err)
	}
	return file
}

// measureStarts measures startup with a cold and a warm code cache, and the reload time after a file is saved.
func (b *benchEnv) measureStarts() error {
	b.codeCacheDir = filepath.Join(b.dir, "cache")
	word := func(s string) { b.writeFile("two/word.ts", fmt.Sprintf("export const word: string = %q\n", s)) }
	word("first")
	app := b.writeFile("two/app.ts", "import { word } from './word'\nexport default () => new Response(word)\n")
	for _, name := range []string{"ts_first_answer_s", "ts_next_answer_s"} {
		start := time.Now()
		s, err := b.startDev(app)
		if err != nil {
			return err
		}
		err = waitForBody(s.httpURL, "first", time.Minute)
		printResult(name, time.Since(start).Seconds(), 2)
		if err == nil && name == "ts_next_answer_s" {
			var took []time.Duration
			for i := range 11 {
				time.Sleep(300 * time.Millisecond)
				next, start := fmt.Sprint("save ", i), time.Now()
				word(next)
				if err = waitForBody(s.httpURL, next, time.Minute); err != nil {
					break
				}
				took = append(took, time.Since(start))
			}
			slices.Sort(took)
			word("first")
			if err == nil {
				printResult("ts_save_to_answer_ms", float64(took[len(took)/2].Milliseconds()), 0)
			}
		}
		s.stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// measureDeploys measures deploying a second function to a three-node cluster.
func (b *benchEnv) measureDeploys() error {
	s, err := b.startDev("--regions", "fra,wdc,syd", b.writeFile("one.ts", "export default () => new Response('one')\n"))
	if err != nil {
		return err
	}
	defer s.stop()
	second := b.writeFile("second.ts", "export default () => new Response('second')\n")
	start := time.Now()
	c := exec.Command(b.perigeeBinary, "--context", "dev", "deploy", "--wait", "0", second)
	c.Env = s.cmd.Env
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("deploy: %w\n%s", err, out)
	}
	client := clientFor(s.httpsPort, 1)
	for time.Since(start) < time.Minute {
		resp, err := client.Get("https://second.localhost:" + s.httpsPort + "/")
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			printResult("source_deploy_s", time.Since(start).Seconds(), 2)
			return nil
		}
		time.Sleep(5 * time.Millisecond)
	}
	return errors.New("the second function that was deployed did not respond")
}

// clientFor returns an HTTP/1.1 client that sends all requests to a loopback port.
func clientFor(port string, conns int) *http.Client {
	return &http.Client{Transport: &http.Transport{
		MaxConnsPerHost:     conns,
		MaxIdleConnsPerHost: conns,
		TLSNextProto:        map[string]func(string, *tls.Conn) http.RoundTripper{},
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true}, // the server is a local child process
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:"+port)
		},
	}}
}
