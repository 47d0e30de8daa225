package process

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"strings"
	"testing"
)

// scriptedServer answers the first request with the given bytes. The next gets "reused" or "new", depending on its connection.
func scriptedServer(t *testing.T, first string, closesAtSecond bool) *directClient {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	serve := func(responses ...string) {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for i, response := range responses {
			if _, err := http.ReadRequest(bufio.NewReader(conn)); err != nil || (i > 0 && closesAtSecond) {
				return
			}
			io.WriteString(conn, response)
		}
	}
	go func() {
		serve(first, responseWith("reused"))
		serve(responseWith("new"))
	}()

	d := &directClient{dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", listener.Addr().String())
	}}
	t.Cleanup(d.closeIdleConnections)
	return d
}

func responseWith(body string) string {
	return fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func TestDirectClientReusesOnlyCleanConnections(t *testing.T) {
	for name, tc := range map[string]struct {
		first, want    string
		closesAtSecond bool
	}{
		"complete":      {first: responseWith("a"), want: "a reused"},
		"empty":         {first: responseWith(""), want: " reused"},
		"hints":         {first: "HTTP/1.1 103 Early Hints\r\n\r\n" + responseWith("a"), want: "103a reused"},
		"trailer":       {first: "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nSum: b\r\n\r\n", want: "ab reused"},
		"excess":        {first: responseWith("a") + responseWith("stray"), want: "a new"},
		"unread":        {first: responseWith("0123456789"), want: "01234567 new"},
		"crossed close": {first: responseWith("a"), closesAtSecond: true, want: "a new"},
		"large header":  {first: "HTTP/1.1 200 OK\r\nA: " + strings.Repeat("a", 70<<10), want: "its header exceeds 64 KiB new"},
		"canceled":      {first: "HTTP/1.1 102 Processing\r\n\r\n", want: "context canceled new"},
	} {
		d := scriptedServer(t, tc.first, tc.closesAtSecond)
		get := func() (text string) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			r, _ := http.NewRequest(http.MethodGet, "http://app.test/", nil)
			resp, err := d.roundTrip(ctx, r, func(status int, _ textproto.MIMEHeader) error {
				text = fmt.Sprint(status)
				if status == http.StatusProcessing {
					cancel()
				}
				return nil
			})
			if err != nil {
				return err.Error()
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(io.LimitReader(resp.Body, 8))
			return text + string(body) + resp.Trailer.Get("Sum")
		}

		if got := get() + " " + get(); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
