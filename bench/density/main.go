// Command density measures a node that holds many small functions: the CPU time of a request when all of them are
// called in turn, and the node's memory. It needs Linux, and runs in the directory bench/.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	fewFunctions     = 4
	rounds           = 3
	requestsPerRound = 1000
	parallelDeploys  = 3

	codeDir = "../bin/benchmarks/density-code" // keeps the compiled engines between runs
)

func main() {
	javaScriptCount := flag.Int("javascript", 1000, "number of JavaScript functions, or 0")
	pythonCount := flag.Int("python", 200, "number of Python functions, or 0")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := measure(ctx, javaScript, *javaScriptCount); err != nil {
		log.Fatal(err)
	}
	if err := measure(ctx, python, *pythonCount); err != nil {
		log.Fatal(err)
	}
}

// node is a node with functions of one language.
type node struct {
	*serve.Node
	language
	dir string
}

// measure starts a node with count functions and prints its results.
func measure(ctx context.Context, l language, count int) error {
	if count == 0 {
		return nil
	}
	if count < fewFunctions {
		return fmt.Errorf("%d %s functions are too few: use at least %d", count, l.name, fewFunctions)
	}
	dir, err := os.MkdirTemp("", "perigee-density-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	addr, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	started, err := serve.StartNodeWithCode(ctx, serve.Binary{}, dir, addr, codeDir)
	defer func() {
		cancel()
		if started != nil && started.Process != nil {
			_ = started.Process.Wait()
		}
	}()
	if err != nil {
		return err
	}
	return (&node{started, l, dir}).measure(ctx, count)
}

func (n *node) measure(ctx context.Context, count int) error {
	if err := n.deploy(ctx, 0, fewFunctions); err != nil {
		return err
	}
	if err := n.SaveCode(codeDir); err != nil {
		return err
	}
	alone, err := n.cpuMillisPerRequest(ctx, fewFunctions)
	if err != nil {
		return err
	}
	if err := n.deploy(ctx, fewFunctions, count); err != nil {
		return err
	}
	few, err := n.cpuMillisPerRequest(ctx, fewFunctions)
	if err != nil {
		return err
	}
	all, err := n.cpuMillisPerRequest(ctx, count)
	if err != nil {
		return err
	}
	pss, total, err := memoryMiB(n.Process.Process.Pid)
	if err != nil {
		return err
	}
	report := func(name, format string, value any) { fmt.Printf("density_%s_%s "+format+"\n", n.name, name, value) }
	report("functions", "%d", count)
	report("4_alone_cpu_ms", "%.3f", alone)
	report("4_cpu_ms", "%.3f", few)
	report("all_cpu_ms", "%.3f", all)
	report("all_vs_4", "%.2f", all/few)
	report("pss_mib", "%.0f", pss)
	report("memory_mib", "%.0f", total)
	return nil
}

// deploy deploys the functions with the numbers [from, to).
func (n *node) deploy(ctx context.Context, from, to int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelDeploys)
	for i := from; i < to && ctx.Err() == nil; i++ {
		group.Go(func() error {
			name := functionName(i)
			if err := os.Mkdir(filepath.Join(n.dir, name), 0o700); err != nil {
				return err
			}
			if err := os.WriteFile(filepath.Join(n.dir, name, n.file), []byte(n.program(i)), 0o600); err != nil {
				return err
			}
			return n.DeployDir(ctx, name, fmt.Sprintf("source = %q", n.file))
		})
	}
	return group.Wait()
}

// cpuMillisPerRequest calls the first count functions in turn, and returns the median over several rounds of the node's
// CPU time per request. That includes the node's background work. A first round creates the instances.
func (n *node) cpuMillisPerRequest(ctx context.Context, count int) (float64, error) {
	var samples []float64
	requests := max(requestsPerRound/count, 1) * count
	for range 1 + rounds {
		before, err := cpuTime(n.Process.Process.Pid)
		if err != nil {
			return 0, err
		}
		for i := range requests {
			if err := n.call(ctx, functionName(i%count)); err != nil {
				return 0, err
			}
		}
		after, err := cpuTime(n.Process.Process.Pid)
		if err != nil {
			return 0, err
		}
		samples = append(samples, float64(after-before)/float64(time.Millisecond)/float64(requests))
	}
	return stats.Median(samples[1:]), nil
}

// call sends a request to a function, and checks that this function has answered it.
func (n *node) call(ctx context.Context, name string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Addr+"/", nil)
	if err != nil {
		return err
	}
	req.Host = name + ".test"
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && !strings.HasPrefix(string(body), name+" ") {
		err = fmt.Errorf("%s answered %s: %.200s", name, resp.Status, body)
	}
	return err
}
