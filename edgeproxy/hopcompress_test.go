package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// compressingLink is a hopResponder that records whether it was asked to compress.
type compressingLink struct {
	http.ResponseWriter
	compressed bool
}

func (*compressingLink) Accept(perigee.Load)                             {}
func (*compressingLink) Refuse(perigee.RefuseCode, perigee.Load, string) {}
func (*compressingLink) SetLoad(perigee.Load)                            {}
func (l *compressingLink) Compress()                                     { l.compressed = true }

func TestWorkerCompressesOnlyWhatAGatewayWould(t *testing.T) {
	for _, test := range []struct {
		name, value   string
		enabled, want bool
	}{
		{"Cache-Control", "private", true, true},
		{"Cache-Control", "private", false, false},
		{"Cache-Control", "no-transform", true, false},
		{"Content-Encoding", "gzip", true, false},
		{"Content-Type", "image/jpeg", true, false},
	} {
		link := &compressingLink{ResponseWriter: httptest.NewRecorder()}
		w := &hopResponseWriter{w: link, mayCompress: test.enabled, acceptanceSent: true, timeline: timeline.New(time.Now())}
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set(test.name, test.value)
		w.WriteHeader(http.StatusOK)
		w.timeline.Stop()

		if link.compressed != test.want {
			t.Errorf("%+v: compressed is %t", test, link.compressed)
		}
	}
}
