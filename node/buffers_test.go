package node_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/group"
)

// largeCalls has the routes of testdata/buffers/index.js, by the store's table in the manifest.
var largeCalls = map[string]struct {
	routes    []string
	onPrimary bool // the primary also holds all the data of a call from another node
}{
	"state":   {[]string{"put", "get"}, true},
	"sql":     {[]string{"bind", "select", "libsql-bind", "libsql-select"}, true},
	"blob":    {[]string{"put", "get"}, false},
	"objects": {[]string{"query", "list"}, true},
	"queue":   {[]string{"send"}, true},
	"cache":   {[]string{"put"}, false},
}

func TestEveryKindOfStoreWaitsForTheBufferBudget(t *testing.T) {
	for _, kind := range manifest.StoreKinds {
		if len(largeCalls[kind.Table].routes) == 0 {
			t.Errorf("largeCalls lacks %s: count its arguments and results with package buffers, and add its routes", kind.Table)
		}
	}
	need.Long(t)

	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "ams"}, CodeDir: enginetest.CodeDir(t)})
	p, err := project.Load(inputs.Copy(t, "testdata/buffers"), project.Options{})
	noError(t, err)
	archive, err := p.Pack(nil)
	noError(t, err)
	deploy(t, f, function{p.Manifest, archive})

	get := func(m *devcluster.Member, path string) error {
		resp, err := f.Client(m).Get("https://report.localhost" + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); string(body) != "ok" {
			return fmt.Errorf("%s: %s %.300s, %v", path, resp.Status, body, err)
		}
		return nil
	}
	primary, other := f.Members()[0], f.Members()[1]
	eventually(t, time.Minute, "the storage", func() error { return get(primary, "/small") })
	if claim := (group.Key{Function: "report"}).LatestPrimary(primary.View()); claim.Node != primary.ID() {
		primary, other = other, primary
	}
	noError(t, get(primary, "/objects/query")) // places the object

	if err := get(primary, "/huge"); !strings.Contains(fmt.Sprint(err), "bytes: raise limits.memory") {
		t.Errorf("a result that the guest cannot decode: %v", err)
	}

	// With this size, one lease uses up the function's share.
	budget, caller := node.GroupsOf(primary.Node()).Buffers(), buffers.Caller{Function: "report"}
	budget.SetSize(2)
	exhaust := func() *buffers.Lease {
		ctx, lease := budget.Begin(t.Context(), caller)
		noError(t, lease.Grow(ctx, 1<<30))
		return lease
	}

	check := func(gateway *devcluster.Member, path string) {
		lease, result := exhaust(), make(chan error, 1)
		go func() { result <- get(gateway, path) }()
		poll.Until(t, path+" waits", func() bool {
			if len(result) > 0 {
				t.Fatalf("%s on %s did not wait for memory: %v", path, gateway.ID(), <-result)
			}
			_, waiting := budget.Stats()
			return waiting > 0
		})

		lease.Release()
		noError(t, <-result)
		poll.Until(t, path+" returns its memory", func() bool {
			bytes, _ := budget.Stats()
			return bytes == 0
		})
	}
	for table, calls := range largeCalls {
		for _, route := range calls.routes {
			check(primary, "/"+table+"/"+route)
			if calls.onPrimary {
				check(other, "/"+table+"/"+route)
			}
		}
	}

	t.Log("small calls pass, and status reports a refusal")
	defer exhaust().Release()
	noError(t, get(primary, "/small"))
	eventually(t, time.Minute, "the problem", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		ctx, lease := budget.Begin(ctx, caller)
		refusal := lease.Grow(ctx, 1<<20)

		h, err := primary.Client().Health(t.Context())
		if !slices.ContainsFunc(h.Problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemBuffersExhausted }) {
			return fmt.Errorf("after %v: %+v, %v", refusal, h.Problems, err)
		}
		return nil
	})

	t.Log("the client learns of a refusal that the function does not catch")
	var requests sync.WaitGroup
	for _, gateway := range f.Members() {
		for table, route := range map[string]string{"sql": "select", "state": "get", "blob": "get", "objects": "query"} {
			if gateway != primary && (!largeCalls[table].onPrimary || table == "objects") { // an object's calls wait in turn
				continue
			}
			path := "/" + table + "/" + route
			requests.Go(func() { wantBufferRefusal(t, f.Client(gateway), "https://report.localhost"+path+"?uncaught") })
		}
	}
	requests.Wait()
}
