package peerlink

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/klauspost/compress/zstd"
)

// htmlTable returns a page that compresses to about a fifth.
func htmlTable(size int) (page []byte) {
	for r := rand.New(rand.NewPCG(1, 2)); len(page) < size; {
		page = fmt.Appendf(page, "<tr class=\"item\"><td><a href=\"/items/%d\">Details</a></td><td class=\"code\">%x</td></tr>\n", r.IntN(1e6), r.Uint64())
	}
	return page[:size]
}

func TestCompressedResponseArrivesUnchanged(t *testing.T) {
	noise := make([]byte, 60_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)

	for name, test := range map[string]struct {
		body              []byte
		disabled, shrinks bool
	}{
		"page":                   {body: htmlTable(60_000), shrinks: true},
		"large enough for lanes": {body: htmlTable(3 << 20), shrinks: true},
		"incompressible":         {body: noise},
		"requester does not ask": {body: htmlTable(60_000), disabled: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.change = func(c *Config) { c.DisableCompression = test.disabled }
				a, _ := w.pair(t, func(rw http.ResponseWriter, _ *http.Request) {
					rw.Header().Set("Content-Length", strconv.Itoa(len(test.body)))
					rw.(Responder).Compress()
					_, _ = rw.Write(test.body)
					rw.Header().Set(http.TrailerPrefix+"Checksum", "7")
				})

				resp, body := hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
				if body != string(test.body) || resp.ContentLength != int64(len(body)) || resp.Trailer.Get("Checksum") != "7" {
					t.Errorf("got %d bytes, length %d and trailer %v", len(body), resp.ContentLength, resp.Trailer)
				}

				received := 0
				for _, c := range a.conns.snapshot() {
					received += int(c.quicConn.ConnectionStats().BytesReceived)
				}
				if shrank := received < len(body)/2; shrank != test.shrinks {
					t.Errorf("%d bytes took %d on the network", len(body), received)
				}
			})
		})
	}
}

func TestCompressionHoldsNoFlushedDataBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		event := htmlTable(2000)
		a, _ := newWorld(t).pair(t, func(rw http.ResponseWriter, r *http.Request) {
			rw.(Responder).Compress()
			_, _ = rw.Write(event)
			rw.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		got := make([]byte, len(event))
		if _, err := io.ReadFull(iotest.OneByteReader(resp.Body), got); err != nil || !bytes.Equal(got, event) {
			t.Errorf("got %.40q, %v", got, err)
		}
	})
}

func FuzzCompressedFrameIsBoundedOrRejected(f *testing.F) {
	encoder, _ := zstd.NewWriter(nil)
	for _, size := range []int{0, 1, maxDataFrameBytes, maxDataFrameBytes + 1, 1 << 20} {
		f.Add(encoder.EncodeAll(make([]byte, size), nil))
	}
	f.Add(make([]byte, 2*bufferSize))

	f.Fuzz(func(t *testing.T, payload []byte) {
		b, at := beginFrame(nil, frameCompressed)
		b = append(b, payload...)
		endFrame(b, at)

		for _, asked := range []bool{true, false} {
			frames := newFrameReader(bytes.NewReader(b))
			if asked {
				frames.codec = newFrameCodec()
			}
			_, size, err := frames.nextFrame()
			valid := err == nil && asked && size > 0 && size <= maxDataFrameBytes
			if !valid && !errors.As(err, new(*formatError)) {
				t.Errorf("asked for compression: %t; got %d bytes, %v", asked, size, err)
			}
		}
	})
}
