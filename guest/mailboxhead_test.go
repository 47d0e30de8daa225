package guest

import (
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
)

func TestMailboxHeadGivesTheSameRequestAsTheHostsList(t *testing.T) {
	var many []string
	for i := range 40 {
		many = append(many, fmt.Sprint("X-", i), fmt.Sprint(i))
	}

	body := io.NopCloser(strings.NewReader("body"))
	for name, tc := range map[string]struct {
		method, length string
		headers        []string
	}{
		"no headers":       {"GET", "0", nil},
		"a body":           {"POST", "4", []string{"Content-Length", "4"}},
		"unknown length":   {"POST", "-1", []string{"X-Forwarded-For", "::1"}},
		"repeated names":   {"GET", "0", []string{"X-A", "1", "X-A", "2", "X-B", "3"}},
		"empty values":     {"GET", "0", []string{"X-A", "", "X-B", ""}},
		"unusual names":    {"GET", "0", []string{"-A--B-", "lower-case", "X_y.z-1a", "caf\xe9"}},
		"too many to fit":  {"GET", "0", many},
		"repeated at last": {"GET", "0", append(many, "X-39", "again")},
	} {
		lines := []string{tc.method, "https", "h.test", "/a%20b?c=d", "HTTP/2.0", "[::1]:80", tc.length}
		for i := 0; i < len(tc.headers); i += 2 {
			lines = append(lines, strings.ToLower(tc.headers[i]), tc.headers[i+1])
		}
		got := &exchange{request: &http.Request{}, body: body}
		if err := got.parseMailboxHead([]byte(strings.Join(lines, "\n"))); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		list := encodeStrings(tc.method, "/a%20b?c=d", "HTTP/2.0", "[::1]:80", "Host", "h.test") + encodeStrings(tc.headers...)
		if tc.length == "-1" {
			list += encodeStrings("Transfer-Encoding", "chunked")
		}
		want := newExchange(&record{}, body, nil)
		if err := want.parseRequest(list); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !reflect.DeepEqual(got.request.WithContext(t.Context()), want.request.WithContext(t.Context())) {
			t.Errorf("%s: got %+v, want %+v", name, got.request, want.request)
		}
	}
}

func TestMailboxHeadWithoutTheLastValueIsRejected(t *testing.T) {
	x := &exchange{request: &http.Request{}}
	if err := x.parseMailboxHead([]byte("GET\nhttp\nh.test\n/\nHTTP/1.1\n[::1]:80\n0\naccept")); err == nil {
		t.Errorf("got the headers %q", x.header)
	}
}

func TestResponseHeaderCannotAddALineToTheHead(t *testing.T) {
	head := appendMailboxHeader([]byte("A:1\n"), "B\n", "2\r\nC:3")
	if want := "A:1\nB :2  C:3\n"; string(head) != want {
		t.Errorf("got %q, want %q", head, want)
	}
}
