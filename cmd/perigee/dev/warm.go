package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const (
	minWarmGain        = 1.5             // the ratio of fuel below which a path is not worth suggesting
	warmAdviceDelay    = 2 * time.Second // time for collecting the other requests of a page
	maxWarmAdviceTries = 3               // measurements per session; each starts the program twice
)

// warmAdvisor suggests a value for the manifest key warm, once per session. It only considers GET requests that the user
// has made, and it repeats them on a private copy of the program that has no network, buckets or queues. The
// zero value is ready to use.
type warmAdvisor struct {
	mu      sync.Mutex      // guards the fields below
	seen    map[string]bool // paths that were queued before
	pending []string
}

// run measures the observed paths of the project at target until it has a suggestion or ctx is canceled.
func (a *warmAdvisor) run(ctx context.Context, target string, o project.Options, label string, stderr io.Writer) {
	for range maxWarmAdviceTries {
		paths := a.nextPaths(ctx)
		if paths == nil {
			return
		}
		// A program that cannot run in the private copy could not be warmed up either, so errors are not reported.
		if advice, _ := adviseWarm(ctx, target, o, paths); advice != "" {
			fmt.Fprintln(stderr, label+advice)
			return
		}
	}
}

// observe queues the path of a successful request. A warm-up request has no query, so one with a query is not repeated.
func (a *warmAdvisor) observe(r *http.Request, status int) {
	if r.Method != http.MethodGet || status != http.StatusOK || r.URL.RawQuery != "" || !bundle.IsWarmPath(r.URL.Path) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.seen[r.URL.Path] || len(a.pending) == bundle.MaxWarmPaths {
		return
	}
	if a.seen == nil {
		a.seen = map[string]bool{}
	}
	a.seen[r.URL.Path], a.pending = true, append(a.pending, r.URL.Path)
}

// nextPaths waits for new paths. It returns nil if ctx is canceled.
func (a *warmAdvisor) nextPaths(ctx context.Context) (paths []string) {
	for len(paths) == 0 {
		if !backoff.Sleep(ctx, warmAdviceDelay) {
			return nil
		}
		a.mu.Lock()
		paths, a.pending = a.pending, nil
		a.mu.Unlock()
	}
	return paths
}

// adviseWarm compares the fuel of requests with and without a warm-up. It returns "" if there is nothing to suggest.
func adviseWarm(ctx context.Context, target string, o project.Options, paths []string) (advice string, err error) {
	p, err := project.Load(target, o)
	if err != nil || p.Manifest.Source == "" || p.Manifest.Warm != "" || p.Manifest.Isolation == "shared" || manifest.SharesInstance(p.Manifest) || len(p.Manifest.SQL) > 0 { // there are no databases here
		return "", err
	}
	r, err := pipeline.NewPrivateRuntime()
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, r.Close(context.WithoutCancel(ctx))) }()
	cold, err := measureFuel(ctx, r, p, paths)
	if paths = slices.DeleteFunc(paths, func(path string) bool { return cold[path] == 0 }); err != nil || len(paths) == 0 {
		return "", err
	}
	p.Manifest.Warm, p.Manifest.WarmMore = paths[0], paths[1:]
	warm, err := measureFuel(ctx, r, p, paths)
	if err != nil {
		return "", err
	}
	var worthwhile, gains []string
	for _, path := range paths {
		if gain := float64(cold[path]) / float64(warm[path]); warm[path] > 0 && gain >= minWarmGain {
			quoted, _ := json.Marshal(path) // A JSON string is also a TOML string.
			worthwhile, gains = append(worthwhile, string(quoted)), append(gains, fmt.Sprintf("%.1f times less for GET %s", gain, path))
		}
	}
	if len(worthwhile) == 0 {
		return "", nil
	}
	value := strings.Join(worthwhile, ", ")
	if len(worthwhile) > 1 {
		value = "[" + value + "]"
	}
	return fmt.Sprintf("tip: add warm = %s to %s, so that requests do not repeat work that is only needed once; measured computation: %s",
		value, bundle.ManifestName, strings.Join(gains, ", ")), nil
}

// measureFuel starts a project's program, and returns the fuel for each path that responds with status 200.
func measureFuel(ctx context.Context, r *runtime.Runtime, p *project.Project, paths []string) (map[string]uint64, error) {
	const id = "warm-advice"
	var files map[string][]byte
	_, err := p.PackContext(ctx, io.Discard, func(program *source.Program) error {
		files = program.Files
		return pipeline.CompilePython(ctx, program, true, io.Discard)
	})
	if err != nil {
		return nil, err
	}
	m := p.Manifest
	e := engine.JavaScript
	if _, isPython := files["program.json"]; isPython {
		if e, err = engine.Python(); err != nil {
			return nil, err
		}
	}
	env := map[string]string{}
	maps.Copy(env, m.Env)
	maps.Copy(env, p.Local.Secrets)
	err = r.Reload(ctx, id, runtime.Spec{
		Function:  m.Name,
		Digest:    e.Digest,
		Env:       env,
		Limits:    m.Limits,
		Isolation: m.Isolation,
		Program: &runtime.Program{
			Engine:    e.Digest,
			Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files:     engine.WithGeneratedFiles(engine.InMemoryFS(files), env),
		},
	})
	if err != nil {
		return nil, err
	}
	fuel := map[string]uint64{}
	for _, path := range paths {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/", nil)
		if err != nil {
			return nil, err
		}
		req.URL.Path = path
		var w flow.Recorder
		if usage, err := r.Invoke(ctx, id, &w, req, nil); err == nil && w.Status == http.StatusOK {
			fuel[path] = usage.Fuel
		}
	}
	return fuel, nil
}
