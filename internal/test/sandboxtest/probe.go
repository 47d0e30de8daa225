package sandboxtest

import (
	"cmp"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// Timeout is how long tests wait for a container.
const Timeout = 2 * time.Minute

// ProbeLayer returns a layer with testdata/probe as /bin/probe.
func ProbeLayer(t testing.TB) sandbox.Layer {
	t.Helper()
	return Layer(t, File("bin/probe", string(buildProbe(t))))
}

// buildProbe compiles testdata/probe. On a machine without Go, PERIGEE_TEST_PROBE names the compiled program.
func buildProbe(t testing.TB) []byte {
	t.Helper()
	path := os.Getenv("PERIGEE_TEST_PROBE")
	if path == "" {
		return testprog.Build(t, testprog.Linux, ".", "github.com/perigee-edge/perigee/internal/test/sandboxtest/testdata/probe")
	}
	program, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// Probe is an instance of testdata/probe that records its standard output.
type Probe struct {
	*sandbox.Instance
	t testing.TB

	mu     sync.Mutex
	output strings.Builder
}

// NewProbe creates an instance that will run the commands on top of the spec's layers. It is closed with the test.
func NewProbe(t testing.TB, c *sandbox.Client, spec sandbox.Spec, commands ...string) *Probe {
	t.Helper()
	p := &Probe{t: t}
	spec.Layers = append(spec.Layers, ProbeLayer(t))
	spec.Memory, spec.Stdout = cmp.Or(spec.Memory, 256<<20), p
	if spec.Args == nil {
		spec.Args = append([]string{"probe"}, commands...)
	}
	if spec.Stderr == nil {
		spec.Stderr = t.Output()
	}
	var err error
	if p.Instance, err = c.Create(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

// Write implements io.Writer.
func (p *Probe) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.output.Write(b)
}

// Output returns the output so far, without the last newline.
func (p *Probe) Output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.TrimSuffix(p.output.String(), "\n")
}

// Ready starts the instance, and waits until it prints "ready".
func (p *Probe) Ready() *Probe {
	p.t.Helper()
	if err := p.Start(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	poll.Within(p.t, Timeout, "the probe is ready", func() bool { return strings.Contains(p.Output(), "ready") })
	return p
}

// Run starts the instance, and returns its output after its exit.
func (p *Probe) Run() string {
	p.t.Helper()
	if err := p.Start(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	p.Wait()
	return p.Output()
}

// Wait is like Exit, but fails the test after Timeout.
func (p *Probe) Wait() sandbox.Exit {
	p.t.Helper()
	select {
	case <-p.Done():
	case <-time.After(Timeout):
		p.t.Fatalf("the probe has not exited; its output is %q", p.Output())
	}
	return p.Exit()
}
