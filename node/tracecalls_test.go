package node_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// TestOneRequestIsOneTrace runs the functions in testdata/traces. With `make test-traces`, the spans pass through a real
// OpenTelemetry receiver.
func TestOneRequestIsOneTrace(t *testing.T) {
	need.Long(t)
	sink := &spanSink{all: map[string]sent{}}
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("Traceparent"))
	}))
	t.Cleanup(origin.Close)

	f := clusterWith(t, devcluster.Config{
		Regions:       []perigee.Region{"fra", "wdc"},
		CodeDir:       enginetest.CodeDir(t),
		TraceEndpoint: startCollector(t, sink) + "/v1/traces",
		OutboundAllow: []string{"127.0.0.1/32"},
	})
	for _, name := range []string{"stock", "desk", "shop"} {
		deploy(t, f, packTraced(t, name, origin.URL))
	}

	// The object is on the caller's node for one request, and on the other node for the other.
	for i, region := range []string{"fra", "wdc"} {
		trace := fmt.Sprintf("%032x", i+1)
		eventually(t, time.Minute, "an order that is not sampled", func() error {
			_, err := placeOrder(t, f, region, "")
			return err
		})
		seen, err := placeOrder(t, f, region, trace)
		noError(t, err)
		if seen["unasked"] != "" || seen["own"] != "own" || !strings.Contains(seen["asked"], trace) {
			t.Errorf("the origin got these values of traceparent: %q", seen)
		}

		eventually(t, time.Minute, "the whole trace", func() error { return sink.checkOrder(trace) })
		if got, want := linesOfTrace(t, f, trace), []string{"in the handler", "in the object", "in the single instance"}; !slices.Equal(got, want) {
			t.Errorf("the trace has the log lines %q, want %q", got, want)
		}
	}
}

// packTraced packs a project in which ORIGIN stands for the URL of an outside host.
func packTraced(t *testing.T, name, origin string) function {
	dir := t.TempDir()
	files, err := filepath.Glob("testdata/traces/" + name + "/*")
	noError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		noError(t, err)
		noError(t, os.WriteFile(filepath.Join(dir, filepath.Base(file)), bytes.ReplaceAll(text, []byte("ORIGIN"), []byte(origin)), 0o600))
	}

	p, err := project.Load(dir, project.Options{})
	noError(t, err)
	archive, err := p.Pack(nil)
	noError(t, err)
	return function{p.Manifest, archive}
}

// placeOrder runs shop in a region, and returns the values of traceparent that the origin got.
func placeOrder(t *testing.T, f *devcluster.Cluster, region, trace string) (seen map[string]string, _ error) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.localhost/order?private-query", nil)
	noError(t, err)
	r.Header.Set("Perigee-Force-Region", region)
	if trace != "" {
		r.Header.Set("Traceparent", "00-"+trace+"-b7ad6b7169203331-01")
	}

	resp, err := f.Client(f.Members()[0]).Do(r)
	noError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	noError(t, err)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Status, body)
	}
	err = json.Unmarshal(body, &seen)
	return seen, err
}

func linesOfTrace(t *testing.T, f *devcluster.Cluster, trace string) (lines []string) {
	for _, name := range []string{"shop", "desk"} {
		noError(t, f.Operator().Logs(t.Context(), name, admin.LogsQuery{}, func(e admin.LogEvent) error {
			if e.Line != nil && e.Line.Trace == trace {
				lines = append(lines, e.Line.Text)
			}
			return nil
		}))
	}
	return lines
}

// checkOrder compares the spans of a trace with the calls that an order makes.
func (c *spanSink) checkOrder(trace string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	byID := map[string]sent{}
	for _, s := range c.list {
		if hex.EncodeToString(s.TraceId) == trace {
			byID[string(s.SpanId)] = s
		}
	}

	// The attempts depend on placement, so they only have to connect the other spans.
	isAttempt := func(s sent) bool {
		return strings.HasPrefix(s.GetName(), "run ") || strings.HasPrefix(s.GetName(), "hop ")
	}
	var got []string
	for _, s := range byID {
		if strings.Contains(s.String(), "private-") || s.attribute("perigee.function") == "" {
			return fmt.Errorf("a span has a value or no function: %v", s.Span)
		}
		hasTotals := s.attribute("perigee.calls.host") == "2" && s.attribute("perigee.time_us.object") != ""
		if s.Name == "GET shop" && !hasTotals {
			return fmt.Errorf("the request lacks its totals: %v", s.Span)
		}
		if isAttempt(s) {
			continue
		}

		parent := byID[string(s.ParentSpanId)]
		for isAttempt(parent) {
			parent = byID[string(parent.ParentSpanId)]
		}
		got = append(got, parent.GetName()+" > "+s.Name+s.attribute("url.path"))
	}

	slices.Sort(got)
	want := []string{
		" > GET shop/order",
		"GET desk > GET stock/from-single",
		"GET shop > GET desk/single",
		"GET shop > GET stock/call",
		"GET shop > POST shop/bulk",
		"GET shop > POST shop/job",
		"GET shop > POST shop/ship",
		"GET shop > POST stock/",
		"GET shop > RPC shop/Cart",
		"RPC shop/Cart > GET stock/from-object",
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("got the spans %q, want %q", got, want)
	}
	return nil
}

// attribute returns a text or a number, or "" if the span lacks it.
func (s sent) attribute(key string) string {
	for _, a := range s.Attributes {
		switch {
		case a.Key != key:
		case a.Value.GetIntValue() != 0:
			return fmt.Sprint(a.Value.GetIntValue())
		default:
			return a.Value.GetStringValue()
		}
	}
	return ""
}
