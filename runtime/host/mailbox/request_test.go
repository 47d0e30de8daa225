package mailbox

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

func TestOnlyARequestThatTheGuestHasNotTakenCanBeWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Budget: &countingBudget{}, Resident: true})
		taken, _ := m.Post(&http.Request{}, "/", "")
		waiting, _ := m.Post(&http.Request{}, "/", "")
		if m.take(); taken.Withdraw() {
			t.Error("a running request was withdrawn")
		}
		time.AfterFunc(time.Second, func() { waiting.Withdraw() })
		if _, err := waiting.Next(t.Context(), nil); !errors.Is(err, ErrWithdrawn) || !waiting.Withdraw() {
			t.Errorf("the waiting request got %v", err)
		}
		if e, ok := m.take(); ok {
			t.Errorf("the guest got %+v", e)
		}
	})
}

func TestRequestsThatGiveUpDoNotHideAStuckGuest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Budget: &countingBudget{}, Resident: true})
		expectWait := func(when string, want time.Duration) {
			t.Helper()
			q, _ := m.Post(&http.Request{}, "/", "")
			time.Sleep(time.Second)
			if since, ok := m.Waiting(); !ok || time.Since(since) != want {
				t.Errorf("%s: events have waited for %v, want %v", when, time.Since(since), want)
			}
			q.Withdraw()
			q.End(nil)
			if _, ok := m.Waiting(); ok {
				t.Errorf("%s: an empty queue counts as waiting", when)
			}
		}
		expectWait("at first", time.Second)
		expectWait("while the guest starts", time.Second)
		wait, _ := m.waitOp(nil)
		for name, look := range map[string]func(){"take": func() { m.take() }, "poll": func() { m.Ready() }, "wait": func() { wait.(hostcall.Event)() }} {
			look()
			expectWait("after "+name, time.Second)
			expectWait("long after "+name, 2*time.Second)
		}
	})
}

func TestHeadHasSortedLowercaseHeadersAndLeavesTheRequestAlone(t *testing.T) {
	header := http.Header{"X-Zz": {"a\nb", "C"}, "Host": {"other.test"}, "Accept": {"*/*"}}
	r := &http.Request{Method: "POST", Host: "h.test", Proto: "HTTP/1.1", RemoteAddr: "[::1]:80", Header: header, ContentLength: 4}
	const want = "POST\nhttp\nh.test\n/a\nHTTP/1.1\n[::1]:80\n4\naccept\n*/*\ncontent-length\n4\nx-zz\na b\nx-zz\nC"
	if got := encodeHead(r, "/a", &Request{body: strings.NewReader("body")}); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if len(header) != 3 {
		t.Errorf("the request's headers have become %q", header)
	}
}
