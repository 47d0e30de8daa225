package edgeproxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func patientWorld(nodes ...string) *world {
	w := newWorld(nodes...)
	w.change(func(m *perigee.Manifest) { m.Limits.Timeout = perigee.DefaultTimeout })
	return w
}

func TestPatientRequestEndsOnlyWhenItsClientStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 30 * time.Second
		for name, stall := range map[string]func(*stallGuard){
			"a write": func(s *stallGuard) { _ = s.beforeWrite(1) },
			"a read":  func(s *stallGuard) { s.beforeRead(true, time.Minute) },
		} {
			v := &requestState{}
			v.stallGuard.readDeadliner = ignoredDeadline{}
			ctx, cancel := withExcusableTimeout(t.Context(), limit, limit, v.clientIsWaiting)
			v.stallGuard.idleCtx = ctx
			time.Sleep(time.Hour + limit/2)
			if _, has := ctx.Deadline(); has || ctx.Err() != nil {
				t.Fatalf("a quiet request has a deadline (%t), or has ended: %v", has, ctx.Err())
			}
			began := time.Now()
			stall(&v.stallGuard)
			<-ctx.Done()
			equal(t, name+" stalled for", time.Since(began), limit)
			cancel()
		}
	})
}

func TestOnlyAFunctionMayKeepTheBodyOfAnRPCSessionOpen(t *testing.T) {
	for _, target := range []*Target{nil, {}} {
		header := http.Header{HeaderService: {"{}"}, "Content-Type": {"application/vnd.perigee.rpc"}}
		v := &requestState{targetFunction: target, clientRequest: &http.Request{Header: header}}
		v.stallGuard.readDeadliner = ignoredDeadline{}
		v.stallGuard.beforeRead(true, time.Minute)
		equal(t, "the silence is excused", v.clientIsWaiting(), target != nil)
	}
}

type ignoredDeadline struct{}

func (ignoredDeadline) SetReadDeadline(time.Time) error { return nil }

func TestOnlyAWrittenTimeoutSetsADeadline(t *testing.T) {
	for name, tt := range map[string]struct {
		edit     func(*perigee.Manifest)
		trigger  bool
		deadline bool
	}{
		"the default":              {edit: func(*perigee.Manifest) {}},
		"a cached function":        {edit: func(m *perigee.Manifest) { m.Cache.Enabled = true }},
		"a trigger":                {edit: func(*perigee.Manifest) {}, trigger: true},
		"a trigger with a timeout": {edit: func(m *perigee.Manifest) { m.Limits.ExplicitTimeout = true }, trigger: true, deadline: true},
		"a raised timeout":         {edit: func(m *perigee.Manifest) { m.Limits.Timeout, m.Limits.RaisedTimeout = 2*m.Limits.Timeout, true }},
		"an explicit timeout":      {edit: func(m *perigee.Manifest) { m.Limits.ExplicitTimeout = true }, deadline: true},
		"a different duration":     {edit: func(m *perigee.Manifest) { m.Limits.Timeout *= 2 }, deadline: true},
	} {
		for _, how := range []way{here, fakeHop} {
			t.Run(name+","+string(how), func(t *testing.T) {
				t.Parallel()
				ca, w := newCA(t), patientWorld(entryID)
				if how != here {
					w = patientWorld(entryID+":absent", workerID)
				}
				w.change(tt.edit)
				var has atomic.Bool
				local := newLocal(nil)
				local.handler = func(ctx context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
					_, ok := ctx.Deadline()
					has.Store(ok)
					_, err := io.WriteString(w, "done")
					return Result{}, err
				}
				p, _ := servingIn(t, w, ca, how, local)
				r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
				if tt.trigger {
					p.ServeFunction(discardedResponse{}, r.WithContext(perigee.WithTrigger(t.Context(), perigee.TriggerCron)), Target{Function: "hello"})
				} else {
					do(t, client(t, p, ca, true), r)
				}
				if local.runs.Load() != 1 || has.Load() != tt.deadline {
					t.Errorf("it ran %d times, with a deadline: %t", local.runs.Load(), has.Load())
				}
			})
		}
	}
}

type discardedResponse struct{}

func (discardedResponse) Header() http.Header         { return http.Header{} }
func (discardedResponse) WriteHeader(int)             {}
func (discardedResponse) Write(p []byte) (int, error) { return len(p), nil }

func TestClientThatLeavesBehindAnUnreadBodyIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	running, release := make(chan *idleContext, 1), make(chan struct{})
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
		running <- w.(*responseWriter).stallGuard.idleCtx
		<-release
	})
	p, _ := servingIn(t, patientWorld(entryID), newCA(t), here, local)
	defer close(release)
	_, plain := p.Addrs()
	c, err := net.Dial("tcp", plain.String())
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: 100\r\n\r\n%s", testHost, strings.Repeat("x", 100))
	ctx := <-running
	if !ctx.excused() && runtime.GOOS == "linux" {
		t.Error("a client that is still connected is not waited for")
	}
	c.Close()
	poll.Until(t, "the client to count as gone", func() bool { return !ctx.excused() })
}
