package queueformat

import (
	"bytes"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// An attempt for which the function was unavailable does not count toward the limit.
func TestRetriesBackOffUntilDeadLettered(t *testing.T) {
	now := time.Date(2026, 12, 22, 12, 0, 0, 0, time.UTC)
	m := &Message{ID: "1", Sent: now}
	var pauses []time.Duration
	for fate := Again; fate == Again; {
		if fate = m.After(http.StatusServiceUnavailable, 0, 3, now); fate != Again {
			t.Fatalf("503: %v", fate)
		}
		if fate = m.After(http.StatusInternalServerError, 0, 3, now); fate == Again {
			pauses = append(pauses, m.Due.Sub(now))
		}
	}
	if want := []time.Duration{time.Second, 4 * time.Second, 16 * time.Second}; !slices.Equal(pauses, want) || m.Tries != 4 {
		t.Errorf("tried again after %v, want %v; %d tries", pauses, want, m.Tries)
	}
	if m.After(http.StatusServiceUnavailable, time.Hour, 10, now); m.Due.Sub(now) != time.Hour {
		t.Errorf("Retry-After is not heeded: %v", m.Due)
	}
	for at := now; at.Before(now.Add(time.Hour)); at = m.Due {
		if m.After(http.StatusServiceUnavailable, time.Second, 10, at); m.Due.Sub(at) < min(at.Sub(now)/2, maxBackoffAfter429Or503) {
			t.Fatalf("tried after %v, and again %v later", at.Sub(now), m.Due.Sub(at))
		}
	}
	if fate := m.After(http.StatusServiceUnavailable, 0, 4, now.Add(maxAgeForUncountedRetries+1)); fate != Died {
		t.Errorf("nobody has been there for a week: %v", fate)
	}
	if fate := (&Message{Sent: now}).After(http.StatusInternalServerError, 0, perigee.NoRetry, now); fate != Died {
		t.Errorf("sent again against its manifest's wish: %v", fate)
	}
	if fate := m.After(http.StatusNoContent, 0, 3, now); fate != Done {
		t.Errorf("204: %v", fate)
	}
}

func TestDelayedMessagesAreReleasedInOrderOfDueTime(t *testing.T) {
	var l DueQueue
	at := time.Unix(1000, 0)
	for _, s := range []int{3, 1, 2} {
		l.Add(string(rune('a'+s)), at.Add(time.Duration(s)*time.Second))
	}
	if _, ok := l.Take(at); ok || !l.Next().Equal(at.Add(time.Second)) {
		t.Errorf("next is %v", l.Next())
	}
	var got string
	for key, ok := l.Take(at.Add(time.Hour)); ok; key, ok = l.Take(at.Add(time.Hour)) {
		got += key
	}
	if got != "bcd" || !l.Next().IsZero() {
		t.Errorf("in the order %q", got)
	}
}

// FuzzBatch checks that the messages of a parsed batch survive being encoded for a function.
func FuzzBatch(f *testing.F) {
	f.Add([]byte(`[{"specversion":"1.0","id":"1","source":"s","type":"t","subject":"Grüße %","data":{"a":1}}]`))
	f.Add([]byte(`[{"id":"1","datacontenttype":"text/plain","data":"x"},{"id":"2","data_base64":"/w=="},{"data":"x","n":3}]`))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := ParseBatch(b)
		if err != nil {
			return
		}
		out, err := Batch("f", "q", list)
		if err != nil {
			t.Fatal(err)
		}
		again, err := ParseBatch(out)
		if err != nil {
			t.Fatalf("%s: %v", out, err)
		}
		for i, m := range again {
			if want := list[i]; m.ID != want.ID || !bytes.Equal(compact(m), compact(want)) {
				t.Errorf("%q became %q", want.Body, m.Body)
			}
		}
	})
}

// compact returns the body without whitespace, which JSON encoding may drop.
func compact(m *Message) []byte {
	return bytes.Join(bytes.Fields(m.Body), nil)
}

// FuzzDecode checks that a stored message survives a round trip, and that a corrupt one is refused.
func FuzzDecode(f *testing.F) {
	m := &Message{ID: "1", Header: http.Header{"Ce-Type": {"t"}}, Sent: time.Unix(1, 0).UTC(), Tries: 2, Body: []byte("hello")}
	b, err := m.Encode()
	if err != nil {
		f.Fatal(err)
	}
	if got, err := Decode(b); err != nil || !reflect.DeepEqual(got, m) {
		f.Errorf("%+v, %v", got, err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Decode(b)
		if err != nil {
			return
		}
		again, err := m.Encode()
		if err != nil {
			return // a time that JSON cannot represent
		}
		if got, err := Decode(again); err != nil || got.ID != m.ID || !maps.EqualFunc(got.Header, m.Header, slices.Equal) || !bytes.Equal(got.Body, m.Body) {
			t.Errorf("%+v became %+v, %v", m, got, err)
		}
	})
}

func TestRetryDelayAfter503IsCapped(t *testing.T) {
	now := time.Now()
	m := &Message{Sent: now, Tries: 6}
	if m.After(http.StatusServiceUnavailable, time.Second, 10, now); m.Due.Sub(now) != 5*time.Minute {
		t.Errorf("next attempt in %v", m.Due.Sub(now))
	}
}

func TestCloudEventAttributesArePercentEncoded(t *testing.T) {
	// The first pair is the example in section 3.1.3.2 of the HTTP binding.
	for id, header := range map[string]string{"Euro € 😀": "Euro%20%E2%82%AC%20%F0%9F%98%80", "a\n\"%20": "a%0A%22%2520"} {
		if got := (&Message{ID: id}).Event("f", "q").Get("Ce-Id"); got != header || DecodeAttribute(header) != id {
			t.Errorf("%q is encoded as %q and decoded as %q", id, got, DecodeAttribute(header))
		}
	}
	for header, want := range map[string]string{`"a \"b\"%21"`: `a "b"!`, "100%": "100%", "%C0%A0": "%C0%A0", "a+%c3%bc": "a+ü"} {
		if got := DecodeAttribute(header); got != want {
			t.Errorf("%q is decoded as %q, want %q", header, got, want)
		}
	}
}

func TestCompressedMessageKeepsBodyAndContentEncodingInBatch(t *testing.T) {
	m := &Message{ID: "1", Header: http.Header{"Content-Type": {"text/plain"}, "Content-Encoding": {"gzip"}}, Body: []byte{0x1f, 0x8b}}
	body, err := Batch("f", "q", []*Message{m})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := ParseBatch(body); err != nil || got[0].Header.Get("Content-Encoding") != "gzip" || !bytes.Equal(got[0].Body, m.Body) {
		t.Errorf("%s: %v", body, err)
	}
}
