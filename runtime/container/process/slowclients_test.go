package process

import (
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestStreamsAreNotBuffered(t *testing.T) {
	for _, c := range []struct {
		contentType       string
		length            int64
		request, response bool
	}{
		{"image/png", 100, true, false},
		{"image/png", 1 << 20, true, true},
		{"video/mp4", 1 << 30, false, true},
		{"Application/JSON; charset=utf-8", -1, true, true},
		{"application/x-ndjson", -1, false, true},
		{"text/event-stream", -1, false, false},
		{"application/grpc-web+proto", 1 << 20, false, false},
		{"application/offset+octet-stream", 1 << 20, false, false},
	} {
		h := http.Header{"Content-Type": {c.contentType}}
		resp := &http.Response{StatusCode: 200, Header: h, ContentLength: c.length}
		if request := waitsForBody(&http.Request{Header: h, ContentLength: c.length}); request != c.request || needsReadAhead(resp) != c.response {
			t.Errorf("%+v: request %v, response %v", c, request, needsReadAhead(resp))
		}
		h.Set("X-Accel-Buffering", "no")
		if needsReadAhead(resp) {
			t.Errorf("%+v: X-Accel-Buffering is ignored", c)
		}
	}
}

func TestManifestCanKeepBodiesUnbuffered(t *testing.T) {
	for _, m := range []*perigee.Manifest{
		{Container: &perigee.Container{Unbuffered: true}},
		{Container: &perigee.Container{Protocol: perigee.ProtocolH2C}},
	} {
		if buffersBodies(m) {
			t.Errorf("%+v is buffered", m.Container)
		}
	}
}
