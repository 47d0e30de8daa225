package main

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
)

var (
	methods = []string{"GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "HEAD", "PURGE"}
	paths   = []string{
		"/", "/items", "/items?name=la", "/items?name=%6camp&name=x", "/items/1", "/echo", "/echo?a=b;c&&d=%zz", "/a%2Fb", "/%C3%A9?%F0%9F%8C%8D",
		"//items", "/a/../items", "/items?", "/items/.?x=http://other/%2E%2E#",
		"/" + strings.Repeat("long/", 400),
	}
	bodies    = []string{"", `{"name":"sofa"}`, `{"name":"\ud83c\udf0d é"}`, `{"name":1}`, "{", "\x00\xff\r\n"}
	largeBody = strings.Repeat("0123456789abcde\n", 16<<10)
)

// request is a test request. A chunked request has no Content-Length.
type request struct {
	method, path, body string
	chunked            bool
}

// testRequests returns all combinations of test requests. Large and chunked bodies go only to handlers that read
// them, because wasmtime otherwise closes the connection.
func testRequests() (all []request) {
	for _, m := range methods {
		for _, p := range paths {
			for _, b := range bodies {
				all = append(all, request{m, p, b, false})
			}
		}
		if slices.Contains([]string{"POST", "PUT", "PATCH"}, m) {
			all = append(all, request{m, "/echo", largeBody, false}, request{m, "/echo", largeBody, true}, request{m, "/echo", bodies[1], true})
		}
	}
	return append(all, request{"POST", "/items", bodies[1], true})
}

// response holds the status, headers and body that a client received.
type response struct {
	status         int
	headersAndBody string
}

func (q request) send(addr, host string) (response, error) {
	var body io.Reader
	if q.body != "" {
		body = strings.NewReader(q.body)
		if q.chunked {
			body = io.MultiReader(body)
		}
	}
	r, err := http.NewRequest(q.method, "http://"+addr+q.path, body)
	if err != nil {
		return response{}, err
	}
	r.Host = host
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultTransport.RoundTrip(r) // do not follow redirects
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	var text bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(resp.Header)) {
		switch name {
		case "Date", "Content-Length", "Perigee-Receipt", "Vary": // added by the server; Vary comes from Perigee's compression
		default:
			text.WriteString(name + ": " + strings.Join(resp.Header[name], ", ") + "\n")
		}
	}
	text.WriteString("\n")
	_, err = io.Copy(&text, resp.Body)
	return response{resp.StatusCode, text.String()}, err
}

// sameResponse reports whether Perigee's response matches wasmtime's. The status may differ after a trap.
func sameResponse(ours, theirs response) bool {
	if theirs.status == http.StatusInternalServerError && ours.status >= theirs.status {
		return true
	}
	return ours == theirs
}
