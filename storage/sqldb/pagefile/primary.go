package pagefile

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// primaryFile is a connection's file at the primary. It implements link.
type primaryFile struct {
	file      *pagedb.File
	beginFile func(ctx context.Context, write bool) error // file.Begin, with the checks for a tenant
	// unconfirmed is set until the transaction is known to have begun at the latest version. For a writer, its own commit
	// usually proves that, which saves a round trip.
	unconfirmed bool
	wrote       bool                 // since the last commit
	confirmed   replica.Confirmation // of the last begin, commit or wait
	base        pagedb.Pending       // what the transaction has begun on; the file forgets it after a failure
}

func (p *primaryFile) begin(ctx context.Context, b beginning) error {
	p.file.End()
	g := p.file.Group()
	if b.Write {
		b.Proof.Leases = nil
	}
	accepted, ok := g.Accept(ctx, b.Proof)
	p.confirmed, p.wrote = replica.Confirmation{Leader: g.Leadership()}, false
	if err := p.beginFile(ctx, b.Write); err != nil {
		return err
	}
	p.base = p.file.Pending()
	ok = ok && accepted.Leader == g.Leadership()
	if ok {
		p.confirmed = accepted
	}
	p.unconfirmed = !ok
	if b.Write {
		return nil
	}
	err := p.settle(ctx)
	if err != nil {
		p.file.End()
	}
	return err
}

func (p *primaryFile) state() (pages uint32, history uint64) { return p.file.Pages(), p.file.History() }
func (p *primaryFile) read(number uint32, page []byte) error { return p.file.ReadPage(number, page) }
func (p *primaryFile) confirmation() replica.Confirmation    { return p.confirmed }
func (p *primaryFile) truncate(pages uint32) error           { return p.file.Truncate(pages) }
func (p *primaryFile) end()                                  { p.file.End() }
func (p *primaryFile) close()                                { p.file.End() }

func (p *primaryFile) reached() bookmark.Position { return group.PositionOf(p.file.Group()) }

func (p *primaryFile) beganOnPending() bool { return p.base != pagedb.Pending{} }

func (p *primaryFile) equivalent() position {
	d, err := p.file.DeltaSince(0, 0)
	if err != nil || len(d.Unconfirmed) > 0 {
		return position{}
	}
	return position{d.CopyHistory, d.Version}
}

func (p *primaryFile) reserve() error {
	p.unconfirmed = p.unconfirmed || p.confirmed.Leased
	return p.file.Reserve()
}

func (p *primaryFile) write(number uint32, page []byte) error {
	p.wrote = true
	return p.file.WritePage(number, page)
}

func (p *primaryFile) commit(ctx context.Context) error {
	err := p.file.Commit()
	defer func() { p.wrote = false }()
	if p.wrote && err == nil && !p.unconfirmed { // the commit is a newer proof
		p.confirmed, err = p.file.Prove(ctx, replica.Proof{Confirmed: p.confirmed.Leader})
		return err
	}
	return cmp.Or(p.wait(ctx), err)
}

func (p *primaryFile) wait(ctx context.Context) error {
	p.confirmed = replica.Confirmation{Leader: p.confirmed.Leader}
	if err := p.settle(ctx); err != nil {
		return err
	}
	return p.base.Wait(ctx)
}

func (p *primaryFile) settle(ctx context.Context) (err error) {
	if !p.unconfirmed {
		return p.file.Wait(ctx)
	}
	p.unconfirmed = false
	p.confirmed, err = p.file.Prove(ctx, replica.Proof{})
	return err
}

// stream serves the requests of one client.
type stream struct {
	*primaryFile
	out      *io.PipeWriter
	writeErr error  // the error of an operation without a reply in this transaction
	alive    func() // notes a sign of life from the client
}

// serveStream returns the response to a stream whose first transaction has begun, or has failed to with err.
func serveStream(r *http.Request, f *primaryFile, b beginning, err error) *http.Response {
	body, out := io.Pipe()
	go func() {
		defer f.close()
		s, in := &stream{primaryFile: f, out: out, alive: func() {}}, bufio.NewReaderSize(r.Body, 32<<10)
		if b.Watched {
			s.alive = f.file.KeepAlive
		}
		s.alive()
		err := s.send(s.describe(b, err))
		for err == nil {
			var next request
			if err = readFrame(in, &next, s.alive); err == nil {
				err = s.send(s.execute(r.Context(), &next))
			}
		}
		out.CloseWithError(err)
	}()
	resp := group.Respond(r, http.StatusOK, http.Header{}, nil)
	resp.Header.Del("Content-Length")
	resp.ContentLength, resp.Body = -1, body
	return resp
}

func (s *stream) send(r *reply) (err error) {
	if r != nil {
		_, err = s.out.Write(appendFrame(nil, r))
	}
	return err
}

// execute returns nil for an operation without a reply.
func (s *stream) execute(ctx context.Context, r *request) *reply {
	switch r.Op {
	case opBegin:
		s.writeErr = nil
		err := s.slowly(func() error { return s.begin(ctx, r.Begin) })
		if needsOtherPrimary(err) {
			err = errOtherPrimary
		}
		return s.describe(r.Begin, err)
	case opEnd:
		s.end()
		return nil
	case opWait:
		return s.withConfirmation(replyOf(s.slowly(func() error { return s.wait(ctx) })))
	case opWrite, opTruncate:
		if s.writeErr == nil && r.Op == opWrite {
			s.writeErr = s.write(r.Number, r.Data)
		} else if s.writeErr == nil {
			s.writeErr = s.truncate(r.Count)
		}
		return nil
	}
	switch {
	case s.writeErr != nil:
		s.file.Rollback()
		return replyOf(s.writeErr)
	case r.Op == opReserve:
		return replyOf(s.reserve())
	case r.Op == opCommit:
		return s.withConfirmation(replyOf(s.slowly(func() error { return s.commit(ctx) })))
	case r.Op == opRead:
		numbers := []uint32{r.Number}
		for n := r.Number + 1; n < s.file.Pages() && n-r.Number < min(r.Count, maxReadPages); n++ {
			numbers = append(numbers, n)
		}
		return s.withPages(&reply{}, numbers)
	}
	return replyOf(fmt.Errorf("%w: unknown operation %d", pagedb.ErrInvalid, r.Op))
}

// slowly runs an operation that may wait, and meanwhile tells the client that the primary is alive.
func (s *stream) slowly(operation func() error) error {
	done := make(chan struct{})
	defer close(done)
	defer time.AfterFunc(heartbeatInterval, func() {
		for err := error(nil); !errors.Is(err, io.ErrClosedPipe); {
			s.alive()                       // nothing reads the client's heartbeats meanwhile
			_, err = s.out.Write(heartbeat) // a pipe keeps concurrent writes apart
			select {
			case <-done:
				return
			case <-time.After(heartbeatInterval):
			}
		}
	}).Stop()
	return operation()
}

// describe returns the reply to opBegin.
func (s *stream) describe(b beginning, err error) *reply {
	var d pagedb.Delta
	if err == nil {
		d, err = s.file.DeltaSince(b.History, b.Version)
	}
	if err != nil {
		s.end()
		return replyOf(err)
	}
	r := &reply{
		Pages:       s.file.Pages(),
		History:     d.History,
		Version:     d.Version,
		Changed:     d.Changed,
		Reset:       d.Reset,
		CopyHistory: d.CopyHistory,
	}
	if r.Uncacheable = len(d.Unconfirmed) > maxListedPages; !r.Uncacheable {
		r.Unconfirmed = d.Unconfirmed
	}
	r.Pending = s.beganOnPending()
	likely := slices.Concat([]uint32{0}, r.Unconfirmed, r.Changed)
	for n := uint32(1); d.Reset && n < maxPushedPages; n++ { // the schema and the roots of most tables
		likely = append(likely, n)
	}
	var numbers []uint32
	for _, n := range likely {
		if n < r.Pages && len(numbers) < maxPushedPages && !slices.Contains(numbers, n) {
			numbers = append(numbers, n)
		}
	}
	return s.withPages(s.withConfirmation(r), numbers)
}

func (s *stream) withConfirmation(r *reply) *reply {
	r.Confirmation, r.Position = new(s.confirmed), s.reached()
	return r
}

func (s *stream) withPages(r *reply, numbers []uint32) *reply {
	r.Numbers, r.Data = numbers, make([]byte, len(numbers)*pagedb.PageSize)
	for i, number := range numbers {
		if err := s.read(number, r.Data[i*pagedb.PageSize:][:pagedb.PageSize]); err != nil {
			return replyOf(err)
		}
	}
	return r
}
