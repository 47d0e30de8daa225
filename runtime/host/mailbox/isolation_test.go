package mailbox

import (
	"net/http"
	"testing"
)

func TestIsolationHoldsBackOnlyEventsThatStartWork(t *testing.T) {
	m, notified := New(Config{Budget: &countingBudget{}, Resident: true}), 0
	m.Attach(Guest{Notify: func() { notified++ }})
	first, _ := m.Post(&http.Request{}, "/", "")
	m.take()
	isolation := m.Isolate()
	second, _ := m.Post(&http.Request{}, "/", "")
	if _, stuck := m.Waiting(); m.Ready() || stuck {
		t.Error("the second request was not held back, or counts as a sign of a stuck guest")
	}
	notified = 0
	first.stream.post(kindBytes, []byte("body"))
	if e, _ := m.take(); e.handle != first.stream.handle || notified != 1 {
		t.Errorf("instead of the running request's body, the guest got %+v after %d notifications", e, notified)
	}
	isolation.Release()
	isolation.Release()
	if e, _ := m.take(); e.handle != second.stream.handle || notified != 2 {
		t.Errorf("after the release, the guest got %+v and %d notifications", e, notified)
	}
	if m.Isolate() != nil {
		t.Error("one of two running requests was isolated")
	}
	first.End(nil)
	if isolation.Finished() {
		t.Error("a handler counts as finished because its client has left")
	}
}

func TestMessageCountsAsRunningWhileTheGuestHasOutboundCalls(t *testing.T) {
	m, calling := New(Config{Budget: &countingBudget{}, Resident: true}), true
	m.Attach(Guest{Calling: func() bool { return calling }})
	q, _ := m.Post(&http.Request{Header: http.Header{"Upgrade": {"websocket"}}}, "/", "")
	m.take()
	if err := q.respondLocked(http.StatusSwitchingProtocols, nil, ""); err != nil {
		t.Fatal(err)
	}
	for range 4 {
		q.stream.post(kindText, "message")
	}
	m.take()
	m.take()
	if m.Isolate() != nil {
		t.Error("one of two running messages was isolated")
	}
	calling = false
	m.take()
	if m.Isolate() == nil || m.Ready() {
		t.Error("the only running message was not isolated")
	}
}
