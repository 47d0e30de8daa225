package kv

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// stream serves a request whose response is a stream. check runs before each part is delivered.
func stream(h http.Handler, r *http.Request, check func() error) (*http.Response, error) {
	body, in := io.Pipe()
	w := &pipeResponse{ResponseRecorder: httptest.NewRecorder(), body: in, started: make(chan struct{})}
	stop := context.AfterFunc(r.Context(), func() { body.CloseWithError(r.Context().Err()) })
	go func() {
		defer func() {
			if stop(); recover() != nil {
				in.CloseWithError(io.ErrUnexpectedEOF)
			}
			in.Close()
		}()
		h.ServeHTTP(w, r)
	}()
	<-w.started
	return &http.Response{StatusCode: w.Code, Header: w.Header(), Body: flow.CheckedBody(body, check)}, nil
}

type pipeResponse struct {
	*httptest.ResponseRecorder
	body    io.Writer
	started chan struct{}
}

func (w *pipeResponse) WriteHeader(status int) {
	w.ResponseRecorder.WriteHeader(status)
	close(w.started)
}
func (w *pipeResponse) Write(p []byte) (int, error) { return w.body.Write(p) }

// awaitFeed blocks while the feeds of read replicas are stalled.
func (w *world) awaitFeed(ctx context.Context) error {
	for w.feedsStalled.Load() && backoff.Sleep(ctx, 50*time.Millisecond) {
	}
	return ctx.Err()
}

// visit is one request to the function, which may make several bucket requests.
type visit struct {
	*world
	ctx  context.Context
	node perigee.NodeID
}

// visit starts a request that runs on a node, for a client of the gateway in a region.
func (w *world) visit(node perigee.NodeID, entry perigee.Region) visit {
	return visit{w, group.WithSession(w.t.Context(), function, placement.StateCaller{Region: entry}, false), node}
}

// send returns the response, and whether a local copy has served it.
func (v visit) send(method, url, body string, header ...string) (status int, text string, local bool) {
	r := httptest.NewRequestWithContext(v.ctx, method, "http://"+url, strings.NewReader(body))
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	resp, err := v.service(v.node).TransportFor(&v.View().Desired.Functions[function].Live.Manifest, nil).RoundTrip(r)
	if err != nil {
		return 0, err.Error(), false
	}
	defer resp.Body.Close()
	data, _ := io.ReadAll(resp.Body) // the caller finds the text incomplete
	return resp.StatusCode, string(data), resp.Header.Get("Age") != ""
}

func (v visit) reads(want string, wantLocal bool, header ...string) {
	v.t.Helper()
	if status, text, local := v.send("GET", key, "", header...); status != 200 || text != want || local != wantLocal {
		v.t.Fatalf("read on %s: %d %q, local %t; want %q, local %t", v.node, status, text, local, want, wantLocal)
	}
}

func (w *world) read(node perigee.NodeID) visit { return w.visit(node, "") }

// awaitLocal reads on a node until its own copy serves a value.
func (w *world) awaitLocal(node perigee.NodeID, value string) {
	w.t.Helper()
	w.until("a local read of "+value+" on "+string(node), func() bool {
		_, text, local := w.read(node).send("GET", key, "")
		time.Sleep(100 * time.Millisecond)
		return local && text == value
	})
}

// simulateLocalReads runs a test with voters in fra, ams and par, and a read replica on mad-1.
func simulateLocalReads(t *testing.T, test func(*world)) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1", "wdc-1"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Reads = "local" })
		w.settled(perigee.GuaranteeMajority)
		w.awaitLocal("mad-1", "one")
		test(w)
	})
}

func (w *world) hasReadReplica(node perigee.NodeID) bool {
	return len(w.service(node).groups.Report("").ReadReplicas) > 0
}

func TestReadsAreLinearizableUnlessTheManifestAllowsLocalOnes(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		w.awaitLocal("ams-1", "one")
		w.awaitLocal("fra-1", "one")
		if w.hasReadReplica("ams-1") {
			w.t.Error("a voter has a second copy")
		}
		w.feedsStalled.Store(true)
		w.want("fra-1", "PUT", key, "two", 204, "")
		w.read("mad-1").reads("one", true)
		w.read("mad-1").reads("two", false, "Cache-Control", "no-cache")
		w.want("mad-1", "GET", key, "", 200, "two") // no session, like an admin request
		visit{w, group.WithSession(w.t.Context(), function, placement.StateCaller{}, true), "mad-1"}.reads("two", false)
		for _, c := range []struct{ function, bucket, want string }{{"", "", "two"}, {"local", "primary", "two"}, {"", "local", "one"}} {
			w.changeFunction(func(fn *perigee.Function) {
				fn.Live.Manifest.Reads, fn.Live.Manifest.State = c.function, map[string]perigee.Bucket{"cart": {Reads: c.bucket}}
			})
			w.read("mad-1").reads(c.want, c.want == "one")
		}
	})
}

func TestLocalReadsFallBackToThePrimaryBeyondTheBound(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		w.feedsStalled.Store(true)
		w.want("fra-1", "PUT", key, "two", 204, "")
		time.Sleep(group.MaxStaleness + time.Millisecond)
		w.read("mad-1").reads("two", false)
		if r := w.service("mad-1").groups.Report("").ReadReplicas[function]; r.Current || r.Confirmed.IsZero() {
			w.t.Errorf("the stalled replica is reported as %+v", r)
		}
		w.feedsStalled.Store(false)
		w.awaitLocal("mad-1", "two")

		w.awaitLocal("ams-1", "two")
		w.cutOff("mad-1", true)
		w.cutOff("ams-1", true)
		w.read("mad-1").reads("two", true)
		time.Sleep(group.MaxStaleness + time.Millisecond)
		w.read("mad-1").reads("two", true, "Cache-Control", "max-stale")
		for _, node := range []perigee.NodeID{"ams-1", "mad-1"} {
			if status, text, _ := w.read(node).send("GET", key, ""); status != 503 {
				w.t.Errorf("%s is cut off, and responds with %d %s", node, status, text)
			}
		}
	})
}

// A process that is paused finds the answer to an old question when it continues.
func TestLateConfirmationDoesNotMakeACopyLookRecent(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		paused, resume := make(chan struct{}), make(chan struct{})
		w.loseResponse.Store(new(func(r *http.Request) bool {
			if strings.HasPrefix(r.URL.Path, "/state/confirm/") {
				close(paused)
				w.loseResponse.Store(new(func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/state/confirm/") }))
				<-resume
			}
			return false
		}))
		<-paused
		w.feedsStalled.Store(true)
		w.want("fra-1", "PUT", key, "two", 204, "")
		time.Sleep(2500 * time.Millisecond) // the question has not timed out yet
		close(resume)
		time.Sleep(group.MaxStaleness - 2499*time.Millisecond)
		w.read("mad-1").reads("two", false)
	})
}

func TestRequestSeesItsOwnWritesAndConditionsStayExact(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		v := w.read("mad-1")
		v.send("PUT", key, "two")
		v.reads("two", true) // the entry follows the response at once

		outdated := w.want("fra-1", "GET", key, "", 200, "two").Get("Etag")
		w.feedsStalled.Store(true)
		v.send("PUT", key, "three")
		v.reads("three", false)
		for _, write := range []func(visit) (int, string, bool){
			func(v visit) (int, string, bool) { return v.send("PUT", key, "lost", "If-Match", outdated) },
			func(v visit) (int, string, bool) {
				return v.send("POST", cartURL+"?batch", `{"operations": [{"op": "check", "key": "a", "etag": "`+strings.ReplaceAll(outdated, `"`, `\"`)+`"}]}`)
			},
		} {
			v := w.read("mad-1")
			v.reads("two", true)
			if status, text, _ := write(v); status != 412 {
				w.t.Fatalf("a write that depends on a stale read: %d %s", status, text)
			}
			v.reads("three", false)
		}
	})
}

func TestBookmarkCarriesWritesToAnotherNode(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		const url = cartURL + "?bookmark"
		resume := func(bookmark string) visit {
			v := w.read("mad-1")
			if status, text, _ := v.send("PUT", url, bookmark); status != 204 {
				w.t.Fatalf("use %q: %d %s", bookmark, status, text)
			}
			return v
		}
		w.feedsStalled.Store(true)
		writer := w.read("ams-1")
		writer.send("PUT", key, "two")
		_, bookmark, _ := writer.send("GET", url, "")
		resume("").reads("one", true)
		resume(bookmark).reads("two", false)
		if _, passedOn, _ := resume(bookmark).send("GET", url, ""); passedOn != bookmark {
			w.t.Errorf("a request without writes turns %q into %q", bookmark, passedOn)
		}
		w.feedsStalled.Store(false)
		w.awaitLocal("mad-1", "two")
		resume(bookmark).reads("two", true)
		for _, forged := range []string{"nonsense!", bookmark + "zz", strings.Repeat("z", 1000)} {
			v := resume(forged)
			v.reads("two", false)
			_, repaired, _ := v.send("GET", url, "")
			resume(repaired).reads("two", true)
		}
	})
}

func TestReadReplicaStaysForOneReadEvery30SecondsAndIsErasedWhenIdleUnlessItIsKept(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		const value = "a value that is easy to find"
		w.want("fra-1", "PUT", key, value, 204, "")
		for range 8 {
			time.Sleep(30 * time.Second)
			w.read("mad-1").reads(value, true)
		}
		if kept, err := w.service("mad-1").Kept(function); err != nil || len(kept) != 1 || kept[0].Role != KeptRead || kept[0].Keys != 1 || w.filesWith("mad-1", value) == nil {
			w.t.Errorf("mad-1 lists %+v, %v", kept, err)
		}
		time.Sleep(4 * time.Minute)
		if files := w.filesWith("mad-1", value); files != nil || w.hasReadReplica("mad-1") {
			w.t.Errorf("the idle read replica remains in %v", files)
		}
		if !w.service("fra-1").groups.ReplicaOf(w.View(), function).Status().Asleep {
			w.t.Error("the group does not sleep without a read replica")
		}
	})
}

func TestReadReplicasObeyHardRules(t *testing.T) {
	const before, after = "written before the change", "written after the change"
	for name, change := range map[string]func(*world){
		"forbidden": func(w *world) {
			w.changeFunction(func(fn *perigee.Function) {
				fn.Placement = &perigee.Policy{Residency: []string{"eu"}, Forbid: []string{"mad"}}
			})
		},
		"revoked": func(w *world) { w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Revoked["mad-1"] = true }) },
		"full":    func(w *world) { w.setFull("mad-1", true); time.Sleep(2 * time.Second) },
		"stopped": func(w *world) { w.service("mad-1").stop() },
		"removed": func(w *world) {
			w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLocalReads(t, func(w *world) {
				w.want("fra-1", "PUT", key, before, 204, "")
				w.awaitLocal("mad-1", before)
				w.read("wdc-1").send("GET", key, "")
				change(w)
				time.Sleep(10 * time.Millisecond)
				if files := append(w.filesWith("mad-1", before), w.filesWith("wdc-1", before)...); files != nil {
					w.t.Errorf("the value is in %v", files)
				}
			})
		})
	}
	t.Run("the node has not heard of the rule", func(t *testing.T) {
		simulateLocalReads(t, func(w *world) {
			w.ownViews.Store(perigee.NodeID("mad-1"), w.View())
			w.changeFunction(func(fn *perigee.Function) {
				fn.Placement = &perigee.Policy{Residency: []string{"eu"}, Forbid: []string{"mad"}}
			})
			w.want("fra-1", "PUT", key, after, 204, "")
			time.Sleep(10 * time.Second)
			if files := w.filesWith("mad-1", after); files != nil {
				w.t.Errorf("the primary has sent the value to %v", files)
			}
		})
	})
}

func TestReadReplicaErasesADeletedBucket(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		const value = "a value of a bucket that is deleted"
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.State = map[string]perigee.Bucket{"cart": {}, "old": {}} })
		w.want("fra-1", "PUT", "old.state.internal/a", value, 204, "")
		w.until("a copy", func() bool { return w.filesWith("mad-1", value) != nil })
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.State = map[string]perigee.Bucket{"cart": {}} })
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
			d.EndedPreviews = map[string]time.Time{function: time.Now().Add(time.Second)} // drops undeclared buckets at once
		})
		time.Sleep(30 * time.Second)
		w.read("mad-1").reads("one", true)
		if files := w.filesWith("mad-1", value); files != nil {
			w.t.Errorf("the value is still in %v", files)
		}
	})
}

func TestReadReplicaFollowsAFailoverAndAMove(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		w.cutOff("fra-1", true)
		w.until("a failover", func() bool { return w.primaryClaim().Node != "fra-1" })
		w.want("ams-1", "PUT", key, "two", 204, "")
		w.awaitLocal("mad-1", "two")
		w.cutOff("fra-1", false)
		w.awaitPrimary("fra-1")
		w.must(w.service("fra-1").groups.Move(w.t.Context(), group.KeyNamed(function), "mad-1"))
		w.want("ams-1", "PUT", key, "three", 204, "")
		w.until("the end of the read replica", func() bool { return !w.hasReadReplica("mad-1") })
		w.awaitLocal("mad-1", "three")
	})
}

func TestReadReplicaIsNeverTheStandby(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "mad-1", "fra-2"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) {
			fn.Live.Manifest.Reads, fn.Live.Manifest.Replication = "local", perigee.ReplicationAsync
		})
		time.Sleep(10 * time.Second)
		w.awaitLocal("fra-2", "one")
		if members := w.settled(perigee.GuaranteeAsync); !slices.Equal(members, []perigee.NodeID{"fra-1", "mad-1"}) || w.primaryClaim().Standby != "mad-1" {
			w.t.Fatalf("the members are %v, and the standby is %s", members, w.primaryClaim().Standby)
		}
		if r := w.service("fra-2").groups.Report(""); len(r.Functions) > 0 || !r.ReadReplicas[function].Current {
			w.t.Errorf("fra-2 reports copies of %v and the read replicas %+v", slices.Collect(maps.Keys(r.Functions)), r.ReadReplicas)
		}

		// The read replica has a write that the standby lacks. It cannot be promoted, and gives the write up with the old group.
		w.cutOff("mad-1", true)
		w.want("fra-1", "PUT", key, "lost", 204, "")
		w.awaitLocal("fra-2", "lost")
		w.cutOff("fra-1", true)
		w.cutOff("mad-1", false)
		w.ChangePeer("fra-2", func(p *perigee.Peer) { p.Draining = true }) // it takes no new replica
		if err := w.service("fra-2").groups.Promote(w.t.Context(), group.KeyNamed(function), true); err == nil {
			w.t.Fatal("a read replica was promoted")
		}
		w.must(w.service("mad-1").groups.Promote(w.t.Context(), group.KeyNamed(function), false))
		w.read("fra-2").reads("one", false)
		w.awaitLocal("fra-2", "one")
		if aside := w.service("fra-2").groups.Report("").SetAside; aside != nil {
			w.t.Errorf("the read replica was set aside: %+v", aside)
		}
	})
}
