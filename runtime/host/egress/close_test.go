package egress

import (
	"io"
	"net/http"
	"testing"
)

func TestConnectionCloseGetsANewConnection(t *testing.T) {
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RemoteAddr) }))
	e, o := loopback(t, addr, Limits{})
	tr := newTransport(t, e, o)
	clientAddress := func(edit func(*http.Request)) string {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, o, nil)
		edit(r)
		resp, err := tr.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		return string(b)
	}

	pooled := clientAddress(func(*http.Request) {})
	seen := map[string]bool{pooled: true}
	for name, edit := range map[string]func(*http.Request){
		"field":     func(r *http.Request) { r.Close = true },
		"header":    func(r *http.Request) { r.Header.Set("Connection", "close") },
		"in a list": func(r *http.Request) { r.Header.Set("Connection", "TE, Close") },
	} {
		got := clientAddress(edit)
		if seen[got] {
			t.Errorf("%s: the connection from %s was reused", name, got)
		}
		seen[got] = true
	}
	if got := clientAddress(func(*http.Request) {}); got != pooled {
		t.Errorf("an ordinary request came from %s, want the pooled %s", got, pooled)
	}
}

func TestOnlyCallsToFunctionsKeepTheSteeringHeaders(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Header.Get("Perigee-Force-Region")+r.Header.Get("Perigee-Prefer-Region")+r.Header.Get("Perigee-Trigger"))
	}
	e, o := loopback(t, serve(t, http.HandlerFunc(echo)), Limits{})
	e.cfg.Functions = functions{"probe": echo}
	tr := newTransport(t, e, o, "fn:probe")

	for url, want := range map[string]string{o: "", "http://probe.internal/": "wdcsyd"} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		r.Header = http.Header{"Perigee-Force-Region": {"wdc"}, "Perigee-Prefer-Region": {"syd"}, "Perigee-Trigger": {"cron"}}
		resp, err := tr.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		got, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if string(got) != want {
			t.Errorf("%s got %q, want %q", url, got, want)
		}
	}
}
