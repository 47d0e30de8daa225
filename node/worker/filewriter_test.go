package worker

import (
	"errors"
	"io"
	"math/rand/v2"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
)

// batchRecorder is a gateway that supports batches of the given size, or none if that is 0.
type batchRecorder struct {
	*httptest.ResponseRecorder
	room    int
	err     error // the result of EndBatch
	begunAt int
	batches []int
}

func (b *batchRecorder) BeginBatch() int {
	b.begunAt = b.Body.Len()
	return b.room
}

func (b *batchRecorder) EndBatch() error {
	b.batches = append(b.batches, b.Body.Len()-b.begunAt)
	return b.err
}

func askThroughGateway(s *staticSite, gateway *batchRecorder, ranges string) {
	gateway.ResponseRecorder = httptest.NewRecorder()
	m := &meteredWriter{ResponseWriter: gateway, wroteHeader: true, remainingBytes: -1}
	r := httptest.NewRequest(http.MethodGet, "/film.mp4", nil)
	r.Header.Set("Range", ranges)
	s.ServeHTTP(m, r)
}

func TestFileArrivesWholeWithAndWithoutBatches(t *testing.T) {
	random := make([]byte, 200_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	film := string(random)
	s := packedSite(t, perigee.Manifest{}, map[string]string{"film.mp4": film})

	for _, room := range []int{0, 20_000, 1 << 20} {
		for ranges, want := range map[string]string{
			"":                          film,
			"bytes=5-9":                 film[5:10],
			"bytes=4097-150000":         film[4097:150001],
			"bytes=-70000":              film[130_000:],
			"bytes=1-70000,90000-90001": film[1:70001] + film[90000:90002],
		} {
			gateway := &batchRecorder{room: room}
			askThroughGateway(s, gateway, ranges)

			sent := 0
			for i, size := range gateway.batches {
				if size > room || (i == 0 && size > firstBatchBytes) {
					t.Errorf("room for %d, %q: batch %d has %d bytes", room, ranges, i, size)
				}
				sent += size
			}
			wantSent := gateway.Body.Len()
			if room == 0 || wantSent < copyBufferBytes { // a slow client would hold a whole batch for a short body
				wantSent = 0
			}
			if sent != wantSent {
				t.Errorf("room for %d, %q: batches have %d bytes, want %d", room, ranges, sent, wantSent)
			}
			if got := joinRanges(t, gateway.Result()); got != want {
				t.Errorf("room for %d, %q: wrong body of %d bytes, want %d", room, ranges, len(got), len(want))
			}
		}
	}

	gone := &batchRecorder{room: 20_000, err: errors.New("broken pipe")}
	askThroughGateway(s, gone, "")
	if len(gone.batches) != 1 || gone.Body.Len() > gone.room {
		t.Errorf("a departed client got %d batches and %d bytes", len(gone.batches), gone.Body.Len())
	}
}

// joinRanges returns the body of a response without the framing of multipart/byteranges.
func joinRanges(t *testing.T, resp *http.Response) (body string) {
	t.Helper()
	_, params, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if params["boundary"] == "" {
		whole, _ := io.ReadAll(resp.Body) // it is in memory
		return string(whole)
	}

	parts := multipart.NewReader(resp.Body, params["boundary"])
	for {
		part, err := parts.NextPart()
		if errors.Is(err, io.EOF) {
			return body
		}
		if err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(part) // NextPart reports any error
		body += string(data)
	}
}
