package blob

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// confirmTimeout is how long a stream may go without confirming a chunk, while any is in flight.
const confirmTimeout = 5 * time.Second

// chunkStream sends the chunks of one upload to a primary on another node. A call for each would take three round trips,
// because a chunk exceeds the flow control window of a new stream. One long body moves to a lane, and fills the link.
//
// The body is a sequence of streamedChunk, and the response has a byte with the outcome of each. Any failure ends the stream.
// The upload then repeats the unconfirmed chunks as calls with the same IDs.
type chunkStream struct {
	ctx     context.Context // ends with the stream
	close   context.CancelFunc
	body    *cbor.Encoder
	pending chan chan struct{} // has a channel for each chunk in flight, which its confirmation closes

	isCurrent func() bool // reports whether the receiver is still the primary, and may still get the data
}

type streamedChunk struct {
	ID string   `cbor:"1,keyasint"`
	Op store.Op `cbor:"2,keyasint"`
}

const (
	chunkFailed = iota
	chunkStored
)

// openChunkStream does not wait for the primary. The stream is closed already if that is this node.
func (e embedded) openChunkStream(ctx context.Context) *chunkStream {
	in, out := io.Pipe()
	s := &chunkStream{body: cbor.NewEncoder(out), pending: make(chan chan struct{}, maxWindowChunks)}
	// A request's deadline moves while its body arrives, but the link would enforce the present one.
	s.ctx, s.close = context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, s.close)
	context.AfterFunc(s.ctx, func() { in.Close() })
	link, isCurrent := e.cfg.Groups.LinkToPrimary(e.function)
	s.isCurrent = isCurrent
	r, err := http.NewRequestWithContext(s.ctx, http.MethodPost, "http://perigee/blob-chunks/"+e.function+"/"+e.name, in)
	if link == nil || err != nil {
		s.close()
		return s
	}
	r.ContentLength = -1
	go s.readConfirmations(link, r)
	return s
}

func (s *chunkStream) readConfirmations(link http.RoundTripper, r *http.Request) {
	defer s.close()
	stalled := time.AfterFunc(confirmTimeout, s.close)
	defer stalled.Stop()
	body, err := group.SuccessfulBody(link.RoundTrip(r))
	if err != nil {
		return
	}
	defer body.Close()
	for stalled.Stop() {
		select {
		case confirmed := <-s.pending:
			stalled.Reset(confirmTimeout)
			var outcome [1]byte
			if _, err := io.ReadFull(body, outcome[:]); err != nil || outcome[0] != chunkStored {
				return
			}
			close(confirmed)
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *chunkStream) isOpen() bool { return s.ctx.Err() == nil }

// send blocks until the link has taken a chunk. The result waits for the outcome, and reports whether the chunk was confirmed.
func (s *chunkStream) send(req *request) (await func() bool) {
	if !s.isCurrent() {
		s.close()
		return func() bool { return false }
	}
	confirmed := make(chan struct{})
	select {
	case s.pending <- confirmed:
	case <-s.ctx.Done():
	}
	if err := s.body.Encode(streamedChunk{req.id, *req.Op}); err != nil {
		s.close()
	}
	return func() bool {
		select {
		case <-confirmed:
			return true
		case <-s.ctx.Done():
			return false
		}
	}
}

// serveChunkStream is the primary's end of a chunkStream.
func (s *Service) serveChunkStream(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	outcomes := make(chan chan bool, maxWindowChunks)
	go s.storeChunks(ctx, r, peer, outcomes)
	body, out := io.Pipe()
	go func() {
		defer out.Close()
		defer cancel()
		for stored := range outcomes {
			outcome := []byte{chunkFailed}
			if <-stored {
				outcome[0] = chunkStored
			}
			if _, err := out.Write(outcome); err != nil || outcome[0] != chunkStored {
				cancel()
			}
		}
	}()
	return respondStream(r, body), nil
}

// storeChunks reads only as many chunks as the log can take, so that flow control paces the sender.
func (s *Service) storeChunks(ctx context.Context, r *http.Request, peer perigee.NodeClaims, outcomes chan<- chan bool) {
	defer close(outcomes)
	id, flight := storeID{r.PathValue("function"), r.PathValue("name")}, s.newWindowedTransfer()
	limited := &io.LimitedReader{R: r.Body}
	for chunks := decoder.NewDecoder(limited); ctx.Err() == nil; {
		var chunk streamedChunk
		limited.N = 2 * store.BlobChunkBytes
		err := chunks.Decode(&chunk)
		if err != nil || chunk.Op.Kind != store.OpBlobChunk || group.Allows(s.cfg.View(), id.function, peer) != nil {
			return
		}
		stored, busy := make(chan bool, 1), flight.start()
		outcomes <- stored
		go func() {
			defer flight.finish()
			began := time.Now()
			stored <- s.storeChunk(ctx, id, &request{id: chunk.ID, Op: &chunk.Op})
			flight.observe(time.Since(began), busy)
		}()
	}
}

// storeChunk serves a chunk like a forwarded call, and reports whether it was stored.
func (s *Service) storeChunk(ctx context.Context, id storeID, req *request) bool {
	encoded, err := cbor.Marshal(req)
	if err != nil {
		return false
	}
	body, err := group.SuccessfulBody(s.cfg.Groups.ServeForwarded(s.newCall(id, s.newPost(ctx, req), req, encoded)))
	if err != nil {
		return false
	}
	defer body.Close()
	var out reply
	return decoder.NewDecoder(body).Decode(&out) == nil && out.Failure == store.Succeeded
}
