package timeline

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func pass(micros time.Duration) { time.Sleep(micros * time.Microsecond) }

func text(t *Timeline) string {
	parts := t.AppendParts(nil)
	Sort(parts)
	return Encode(parts)
}

func TestEachMomentBelongsToOnePart(t *testing.T) {
	for _, c := range []struct {
		name, want string
		run        func(*Timeline)
	}{
		{"computing hides a call", "compute,30 host,10,1,a", func(l *Timeline) {
			l.Enter(Compute)
			defer l.Begin(Host, "a").End()
			pass(30)
			l.Enter(Waiting)
			pass(10)
		}},
		{"concurrent calls share", "host,40,1,b host,10,2,a", func(l *Timeline) {
			first, second := l.Begin(Host, "a"), l.Begin(Host, "a")
			l.Begin(Host, "b") // it outlasts the request
			pass(20)
			first.End()
			second.End()
			pass(30)
		}},
		{"replicas take only the share of a store", "host,25,1,a replicas,20 sql,5,1,main", func(l *Timeline) {
			l.Begin(SQL, "main")
			l.Begin(Host, "a")
			pass(10)
			l.Begin(Replicas, "")
			pass(40)
		}},
		{"a timer after a call", "timer,30 host,0,1,a", func(l *Timeline) {
			l.Begin(Host, "a").End()
			pass(30)
			l.Slept()
		}},
		{"slow response bodies", "host,35,1,a blob,0,1,b", func(l *Timeline) {
			first := l.Begin(Host, "a")
			first.End()
			l.Begin(Blob, "b").End()
			pass(30)
			first.Received()
			pass(5)
		}},
		{"a transaction takes no timer", "timer,30 transaction,10,1,main", func(l *Timeline) {
			l.Begin(Transaction, "main")
			pass(30)
			l.Slept()
			l.Enter(Compute)
			pass(10)
		}},
		{"an unknown wait", "other,30", func(*Timeline) { pass(30) }},
		{"an unsafe name", "state,0,1,", func(l *Timeline) { l.Begin(State, "a\"\r\n") }},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := New(time.Now())
			l.Enter(Waiting)
			c.run(l)
			l.Stop()
			l.Begin(Host, "background")
			pass(1000)
			if got := text(l); got != c.want {
				t.Errorf("%s: got %q, want %q", c.name, got, c.want)
			}
		})
	}
}

func TestDestinationsAreBoundedWithoutLosingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(time.Now())
		l.Enter(Waiting)
		for i := range 1000 {
			call := l.Begin(Host, fmt.Sprint(i))
			pass(1)
			call.End()
		}
		if parts := l.AppendParts(nil); len(parts) > maxEntries || Sum(parts) != time.Millisecond {
			t.Errorf("%d parts add up to %v", len(parts), Sum(parts))
		}
	})
}

func TestSharedInstanceChargesRequestThatCanHaveCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Shared
		instance, caller := From(s.Context(t.Context())), New(time.Now())
		s.Join(caller)
		pass(5)
		quick, slow := instance.Begin(SQL, "main"), instance.Begin(Host, "a")
		pass(10)
		later := New(time.Now())
		s.Join(later)
		quick.End()
		pass(30)
		slow.End()
		s.Leave(caller)
		s.Leave(later)
		instance.Begin(Host, "background").End()
		if got := text(caller) + " / " + text(later); got != "host,30,1,a sql,10,1,main instance,5 / instance,30" {
			t.Error(got)
		}
	})
}

func TestDecodeKeepsTimeOfUnknownKinds(t *testing.T) {
	if got := Encode(Decode("other,1 gpu,20,1,a host,5,2,[::1]:80,more compute,-1 sql")); got != "other,21 host,5,2,[::1]:80" {
		t.Error(got)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add("compute,12 host,5,2,a:443 sql,1,1,\x1b")
	f.Fuzz(func(t *testing.T, text string) {
		for _, p := range Decode(text) {
			if !isName(p.Name) || p.Calls < 0 || p.Kind.String() == "" {
				t.Errorf("%+v", p)
			}
		}
	})
}

func TestManualExplainsEveryKind(t *testing.T) {
	page, err := os.ReadFile("../../../docs/write/testing-and-debugging.md")
	if err != nil {
		t.Fatal(err)
	}
	for kind, name := range kindNames {
		if Kind(kind) != Waiting && !strings.Contains(string(page), "\n| `"+name) {
			t.Errorf("the table of parts lacks %s", name)
		}
	}
}

// BenchmarkRequestWithoutCalls makes the calls of a forwarded request that only writes a response.
func BenchmarkRequestWithoutCalls(b *testing.B) {
	now := time.Now()
	for b.Loop() {
		l := From(With(context.Background(), New(now)))
		for _, state := range []Kind{Queue, Start, Compute, Queue, Compute, Waiting, Compute, Waiting, Start} {
			l.Enter(state)
		}
		Encode(l.AppendParts(make([]Part, 0, 8)))
		l.Begin(Transfer, "").End()
		l.Stop()
	}
}
