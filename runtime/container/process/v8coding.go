package process

import (
	"bufio"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// removeFalseCoding removes Content-Encoding from a response whose body is not compressed (see withoutEncoder in js/v8/serve.ts).
// If there is such a header, it waits for the first part of the body.
func removeFalseCoding(resp *http.Response) error {
	coding := resp.Header["Content-Encoding"]
	if len(coding) != 1 || resp.Body == http.NoBody || resp.StatusCode == http.StatusPartialContent {
		return nil
	}

	body := bufio.NewReader(resp.Body)
	if _, err := body.Peek(1); err != nil && err != io.EOF {
		return err
	}
	start, _ := body.Peek(body.Buffered())
	if len(start) == 0 || hostcall.LacksCoding(coding[0], start, int64(len(start)) == resp.ContentLength) {
		delete(resp.Header, "Content-Encoding")
	}

	resp.Body = struct {
		io.Reader
		io.Closer
	}{body, resp.Body}
	return nil
}
