package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
)

const (
	costlyFuel     = 10_000_000 // a few milliseconds; cheaper requests have too little to gain
	maxCostlyPaths = 8
	minWarmGain    = 1.5 // the ratio of fuel below which a path is not worth suggesting
)

// plainPathPattern matches paths that the manifest key warm accepts, and that are safe to print.
var plainPathPattern = regexp.MustCompile(`^/[\w.~@+=,:/-]{0,200}$`)

// warmAdvisor holds what WarmAdvice knows about a revision.
type warmAdvisor struct {
	applies bool // the revision is an isolated program without the key warm

	measuring sync.Mutex // serializes measurements

	mu       sync.Mutex // guards the fields below
	paths    []string   // the first costly paths that were requested
	measured int        // the number of paths that advice covers
	advice   string
}

// noteCostlyPath remembers a request that could be a warm-up request, if it was expensive.
func (q *invocation) noteCostlyPath() {
	a, r := &q.rev.advisor, q.exchange.Request
	if !a.applies || q.instance.Fuel() < costlyFuel {
		return
	}
	plainGet := r.Method == http.MethodGet && r.URL.RawQuery == ""
	if !plainGet || q.exchange.Answer.Status() != http.StatusOK {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	p := r.URL.Path
	if len(a.paths) < maxCostlyPaths && !slices.Contains(a.paths, p) && isPlainPath(p) {
		a.paths = append(a.paths, strings.Clone(p))
	}
}

// isPlainPath reports whether p matches plainPathPattern and is in its shortest form, apart from a trailing slash.
func isPlainPath(p string) bool {
	if !plainPathPattern.MatchString(p) {
		return false
	}

	clean := path.Clean(p)
	return p == clean || (p == clean+"/" && p != "//")
}

// WarmAdvice says what a loaded revision would gain from the manifest key warm, or returns "" if it has served no
// expensive page. The figures need a measurement, which only runs if measure is true, and takes as long as two startups.
// It repeats GET requests on private copies of the program, which have no network or log, and only read their databases.
func (r *Runtime) WarmAdvice(ctx context.Context, id perigee.RevisionID, measure bool) (string, error) {
	r.mu.RLock()
	rev := r.revisions[id]
	if rev != nil {
		r.inFlightRequests.Add(1)
		defer r.inFlightRequests.Done()
	}
	r.mu.RUnlock()
	if rev == nil {
		return "", nil
	}
	a := &rev.advisor
	if measure {
		a.measuring.Lock()
		defer a.measuring.Unlock()
	}
	a.mu.Lock()
	paths, measured, advice := slices.Clone(a.paths), a.measured, a.advice
	a.mu.Unlock()
	switch {
	case measured == len(paths) || (!measure && measured > 0):
		return advice, nil
	case !measure:
		return fmt.Sprintf("GET %s takes much computation: `perigee show %s` measures how much of it the key warm would save", paths[0], rev.function), nil
	}
	advice, err := r.measureWarmGain(ctx, rev, paths)
	if refused, ok := errors.AsType[*ErrRefused](err); ok && refused.Rule == "start" {
		advice = fmt.Sprintf("GET %s takes much computation, but the effect of warm cannot be measured: the program does not start as a copy that has no network and cannot write to its storage", paths[0])
	} else if err != nil {
		return "", fmt.Errorf("measure the effect of warm on %s: %w", rev.function, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.measured, a.advice = len(paths), advice
	return advice, nil
}

// measureWarmGain compares the fuel of requests with and without a warm-up.
func (r *Runtime) measureWarmGain(ctx context.Context, rev *revision, paths []string) (string, error) {
	cold, _, err := r.measureFuel(ctx, rev, paths, nil)
	if err != nil {
		return "", err
	}
	usable := slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return cold[p] == 0 })
	if len(usable) == 0 {
		return fmt.Sprintf("warm cannot speed up GET %s, which fails for the host localhost or without the network and storage: a page that needs neither may load the same code", paths[0]), nil
	}
	warm, discarded, err := r.measureFuel(ctx, rev, usable, usable)
	if err != nil {
		return "", err
	}
	if discarded != nil && discarded.unfinished {
		return fmt.Sprintf("warm would be ignored for %s, which does not finish during startup", discarded.path), nil
	}
	if discarded != nil {
		return fmt.Sprintf(`warm would be ignored for %s, because the warm-up draws random values: it needs isolation = "image", with which all requests share them`, strings.Join(usable, ", ")), nil
	}
	var worthwhile, gains []string
	for _, p := range usable {
		if warm[p] == 0 {
			continue
		}
		gain := float64(cold[p]) / float64(warm[p])
		gains = append(gains, fmt.Sprintf("%.1f times less for GET %s", gain, p))
		if gain >= minWarmGain {
			worthwhile = append(worthwhile, p)
		}
	}
	if len(worthwhile) == 0 {
		return "the key warm would save little; measured computation: " + strings.Join(gains, ", "), nil
	}
	value, _ := json.Marshal(worthwhile) // a JSON list of strings is also TOML
	return fmt.Sprintf("add warm = %s to perigee.toml, so that requests do not repeat work that is only needed once; measured computation: %s", value, strings.Join(gains, ", ")), nil
}

// measureFuel starts a private copy of a revision with the given warm-up paths. It returns the fuel for each path that
// responds with status 200, and why the warm-up was discarded, if it was.
func (r *Runtime) measureFuel(ctx context.Context, of *revision, paths, warm []string) (fuel map[string]uint64, discarded *warmUpFault, err error) {
	spec := of.spec
	spec.Dial, spec.Resolve, spec.private, spec.Warm = nil, nil, true, warm
	spec.Outbound = offlineTransport{spec.Outbound}
	if spec.Databases != nil {
		readOnly := *spec.Databases
		readOnly.ReadOnly, spec.Databases = true, &readOnly
	}
	rev, err := r.buildRevision(ctx, of.id, spec)
	if err != nil {
		return nil, nil, err
	}
	defer rev.unref()
	fuel = map[string]uint64{}
	for _, p := range paths {
		i, err := rev.module.Get()
		if err != nil {
			return nil, nil, err
		}
		q := newInvocation(r, rev, i, discardWriter{}, newWarmUpRequest(p))
		limited, cancel := context.WithTimeoutCause(ctx, time.Duration(perigee.DefaultTimeout), errDeadline) // as for any request
		ok := q.run(limited, http.NotFoundHandler()) == nil && q.exchange.Answer.Status() == http.StatusOK
		cancel()
		if usage := q.finishAndRelease(); ok {
			fuel[p] = usage.Fuel
		}
	}
	return fuel, rev.discardedWarmUp, context.Cause(ctx)
}

// offlineTransport gives a request what a warm-up request has: the static files and an empty cache.
type offlineTransport struct{ services http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t offlineTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host == wasihttp.StaticFilesHost && t.services != nil {
		return t.services.RoundTrip(r)
	}
	if r.Body != nil {
		_ = r.Body.Close()
	}
	if r.URL.Host == "local.cache.internal" {
		return &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
	}
	return nil, errors.New("a measurement has no network or storage")
}
