package wasihttp

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestExchangeReadsOnlyBoundedResponsesIntoMemory(t *testing.T) {
	for head, wantSent := range map[string]bool{
		"GET\ncarts.state.internal\n/a":          true,
		"POST\nmail.queue.internal\n/":           true,
		"HEAD\nfiles.blob.internal\n/?key=large": true,
		"GET\nfiles.blob.internal\n/?key=large":  false,
		"GET\nfiles.s3.internal\n/large":         false,
		"GET\nexample.com\n/":                    false,
		"GET\ncarts.state.internal:8080\n/a":     false,
		"GET\nexample.com/.state.internal\n/":    false,
	} {
		sent := false
		g := newTaskGuest(t, http.NoBody, fakeOrigin(func(r *http.Request) (*http.Response, error) {
			sent = true
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("value")), Request: r}, nil
		}))
		g.ctx = context.WithValue(g.ctx, callContextKey{}, g.Call)

		const tagString, tagBits = 3, 3
		var frame []byte
		for _, text := range []string{"http.exchange", head, ""} {
			frame = append(binary.LittleEndian.AppendUint32(frame, uint32(len(text)<<tagBits|tagString)), text...)
		}
		want := "\x00\x00\x00\x00" // null
		if wantSent {
			want = "\x00value"
		}
		if reply := string(g.hostCallState().executeRequest(frame)); sent != wantSent || !strings.HasSuffix(reply, want) {
			t.Errorf("%q: sent %t with the reply %q, want %t and %q", head, sent, reply, wantSent, want)
		}
	}
}
