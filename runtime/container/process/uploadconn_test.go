package process

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// refusingConn has a response that is read only after the upload has failed.
type refusingConn struct {
	net.Conn
	response io.Reader
}

func (c refusingConn) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return c.response.Read(p)
}

func TestResponseToARefusedUploadIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		go func() {
			http.ReadRequest(bufio.NewReader(far))
			far.Close()
		}()
		transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return newUploadConn(refusingConn{near, strings.NewReader("HTTP/1.0 413 Too Large\r\n\r\ntoo large")}), nil
		}}
		resp, err := (&http.Client{Transport: transport}).Post("http://"+serverHost, "", bytes.NewReader(make([]byte, 1<<20)))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, err := io.ReadAll(resp.Body); err != nil || string(text) != "too large" {
			t.Errorf("got %q, %v", text, err)
		}
	})
}
