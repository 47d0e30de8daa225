package queue

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// TestMain also acts as the two processes that TestAcknowledgedMessagesSurviveKills kills: a primary and a worker.
func TestMain(m *testing.M) {
	dir := os.Getenv("PERIGEE_QUEUE_DIR")
	switch os.Getenv("PERIGEE_QUEUE_CHILD") {
	case "home":
		becomePrimary(dir)
	case "worker":
		listen(dir, "worker", func(w http.ResponseWriter, r *http.Request) { forward(dir, "ledger", w, r) })
	}
	os.Exit(m.Run())
}

// becomePrimary stores messages in dir and delivers them to the worker.
func becomePrimary(dir string) {
	w := &world{t: quiet{}, dir: dir, view: viewOf(perigee.Trigger{Queue: "mail"})}
	w.serve = func(out http.ResponseWriter, r *http.Request) { forward(dir, "worker", out, r) }
	w.open()
	r, _ := w.start()
	listen(dir, "home", func(out http.ResponseWriter, in *http.Request) {
		resp := r.Accept(in, "digest", "mail")
		defer resp.Body.Close()
		out.WriteHeader(resp.StatusCode)
		_, _ = io.Copy(out, resp.Body)
	})
}

// quiet is a testing.TB for a process that is not running a test.
type quiet struct{ testing.TB }

func (quiet) Output() io.Writer { return io.Discard }
func (quiet) Cleanup(func())    {}

// listen serves on a socket in dir until the process exits, and reports when it is ready.
func listen(dir, name string, h http.HandlerFunc) {
	path := filepath.Join(dir, name)
	_ = os.Remove(path)
	l, err := osnet.ListenUnix(path)
	if err != nil {
		panic(err)
	}
	fmt.Println("ready")
	panic(http.Serve(l, h))
}

var transports sync.Map // by socket path

func ask(dir, name string, r *http.Request) (*http.Response, error) {
	path := filepath.Join(dir, name)
	t, _ := transports.LoadOrStore(path, &http.Transport{MaxIdleConnsPerHost: 32, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return osnet.DialUnix(path)
	}})
	return t.(*http.Transport).RoundTrip(r)
}

// forward sends a request on to another process.
func forward(dir, name string, w http.ResponseWriter, r *http.Request) {
	out := r.Clone(r.Context())
	out.RequestURI, out.URL.Scheme, out.URL.Host = "", "http", "x"
	resp, err := ask(dir, name, out)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer resp.Body.Close()
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(w, resp.Body)
}

// child is a process that is killed and restarted.
type child struct {
	t         *testing.T
	dir, name string

	mu  sync.Mutex // guards cmd
	cmd *exec.Cmd
}

func (c *child) start() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cmd = exec.Command(os.Args[0])
	c.cmd.Env = append(os.Environ(), "PERIGEE_QUEUE_CHILD="+c.name, "PERIGEE_QUEUE_DIR="+c.dir)
	c.cmd.Stderr = c.t.Output()
	out, err := c.cmd.StdoutPipe()
	if err == nil {
		err = c.cmd.Start()
	}
	if err != nil {
		c.t.Error(err)
		return
	}
	if !bufio.NewScanner(out).Scan() {
		c.t.Errorf("the %s does not start", c.name)
	}
}

func (c *child) kill() {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait() // it was killed
}

// Both the queue's primary and the process that runs the function are killed repeatedly.
func TestAcknowledgedMessagesSurviveKills(t *testing.T) {
	messages, kills := 400, 4
	if os.Getenv("PERIGEE_FIGURES") != "" {
		messages, kills = 100_000, 50
	}
	dir := t.TempDir()
	came := make([]atomic.Int32, messages)
	var arrived, twice atomic.Int64
	ledger := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, err := strconv.Atoi(r.Header.Get("Ce-Id"))
		if err != nil || n >= messages {
			t.Errorf("a message %q that nobody sent", r.Header.Get("Ce-Id"))
			return
		}
		if came[n].Add(1) == 1 {
			arrived.Add(1)
		} else {
			twice.Add(1)
		}
	})}
	l, err := osnet.ListenUnix(filepath.Join(dir, "ledger"))
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = ledger.Serve(l) }()
	t.Cleanup(func() { _ = ledger.Close() })
	primary, worker := &child{t: t, dir: dir, name: "home"}, &child{t: t, dir: dir, name: "worker"}
	for _, c := range []*child{primary, worker} {
		c.start()
		t.Cleanup(c.kill)
	}
	var sent atomic.Int64
	var senders sync.WaitGroup
	for range 8 {
		senders.Go(func() {
			for n := sent.Add(atPost) - atPost; n < int64(messages); n = sent.Add(atPost) - atPost {
				for !post(t, dir, n) && t.Context().Err() == nil {
					time.Sleep(5 * time.Millisecond)
				}
			}
		})
	}
	for i := range kills {
		until(t, "messages arrive", func() bool { return arrived.Load() >= int64(messages*i/kills) })
		time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond)
		c := primary
		if i%2 == 1 {
			c = worker
		}
		c.kill()
		c.start()
	}
	senders.Wait()
	for before := int64(-1); arrived.Load() < int64(messages) && arrived.Load() != before; { // until no more messages arrive
		before = arrived.Load()
		for end := time.Now().Add(2 * time.Minute); arrived.Load() == before && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		}
	}
	lost := int64(messages) - arrived.Load()
	if lost > 0 {
		t.Errorf("%d messages are lost", lost)
	}
	t.Logf("%d messages, %d kills, %d came more than once", messages, kills, twice.Load())
	if os.Getenv("PERIGEE_FIGURES") != "" {
		fmt.Printf("FIGURE queue_lost %d\n", lost)
	}
}

// atPost is the number of messages per request.
const atPost = 50

// post sends messages and reports whether the primary acknowledged them.
func post(t *testing.T, dir string, n int64) bool {
	var batch []map[string]any
	for i := range int64(atPost) {
		batch = append(batch, map[string]any{"specversion": "1.0", "type": "t", "source": "s", "id": strconv.FormatInt(n+i, 10), "data": "hello"})
	}
	body, err := json.Marshal(batch)
	if err != nil {
		t.Error(err)
		return true
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://x/", bytes.NewReader(body))
	if err != nil {
		t.Error(err)
		return true
	}
	r.Header.Set("Content-Type", queueformat.BatchType)
	resp, err := ask(dir, "home", r)
	if err != nil {
		return false // it was killed
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusAccepted
}
