package pagefile

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

const (
	// A read fetches minReadPages, and twice as many each time that it continues the previous one.
	minReadPages = 4
	// maxRecentPages bounds the pages that a transaction keeps besides the node's cache.
	maxRecentPages = 4 * maxReadPages
	sendBuffer     = 64 << 10
	// openingHeartbeat is the interval of the signs of life that a client sends before the response has begun.
	openingHeartbeat = 250 * time.Millisecond
)

var errStalled = errors.New("it does not answer")

// remoteFile is a connection's stream to the primary. It implements link.
type remoteFile struct {
	target target
	cache  *pageCache // nil for the database of a tenant

	out       *requestBody
	unsent    []byte
	body      io.Closer
	in        *bufio.Reader
	cancel    context.CancelCauseFunc
	watchdog  *time.Timer
	lost      error                // why the stream has ended
	confirmed replica.Confirmation // from the last reply
	position  bookmark.Position    // the log position in the last reply

	// The remaining fields describe the transaction.
	at           position
	inCopy       position // see link.equivalent
	pending      bool     // see link.beganOnPending
	pages        uint32
	recent       map[uint32][]byte
	private      map[uint32]bool // pages that may differ from the version at, so the cache does not apply
	privateFrom  uint32          // so may all pages from here on
	wrote        bool            // since the last commit
	next, window uint32          // the page after the last read, and that read's length
}

// requestBody is the client's half of a stream.
type requestBody struct {
	*io.PipeReader
	writer   *io.PipeWriter
	answered chan struct{} // closed when the response has begun, or the attempt is abandoned
}

func newRequestBody() *requestBody {
	r, w := io.Pipe()
	return &requestBody{r, w, make(chan struct{})}
}

// Read does not block for long before the response has begun, because net/http would wait for it to report a failure.
func (b *requestBody) Read(p []byte) (int, error) {
	select {
	case <-b.answered:
		return b.PipeReader.Read(p)
	default:
	}
	select {
	case <-b.answered:
		return b.PipeReader.Read(p)
	case <-time.After(openingHeartbeat):
		return copy(p, heartbeat), nil
	}
}

// abandon ends the body of a failed attempt. b may be nil.
func (b *requestBody) abandon() {
	if b != nil {
		b.writer.Close()
		close(b.answered)
	}
}

// sendHeartbeats runs until the stream ends. A pipe keeps its writes apart from those of requests.
func (b *requestBody) sendHeartbeats() {
	for err := error(nil); err == nil; {
		time.Sleep(pagedb.HeartbeatInterval)
		_, err = b.writer.Write(heartbeat)
	}
}

// start takes over a stream whose response has begun, and reads the reply to its opening.
func (f *remoteFile) start(body io.ReadCloser, from position) error {
	close(f.out.answered)
	f.body, f.in = body, bufio.NewReaderSize(body, 32<<10)
	f.watchdog = time.AfterFunc(stallTimeout, func() {
		f.cancel(errStalled)
		f.out.PipeReader.CloseWithError(errStalled)
	})
	return f.started(from, f.receive)
}

func (f *remoteFile) close() {
	if f.lost == nil {
		f.lose(errors.New("the request has ended"))
	}
}

// lose ends the stream. The primary then drops the transaction, unless its commit has arrived.
func (f *remoteFile) lose(cause error) error {
	f.lost = fmt.Errorf("%w: the connection to the primary of the database was lost: %v", pagedb.ErrAborted, cause)
	f.watchdog.Stop()
	f.out.writer.Close()
	f.cancel(nil)
	f.body.Close()
	return f.lost
}

// send queues a request, and transmits the queue if flush is set or it is full.
func (f *remoteFile) send(r *request, flush bool) error {
	if f.lost != nil {
		return f.lost
	}
	if f.unsent = appendFrame(f.unsent, r); !flush && len(f.unsent) < sendBuffer {
		return nil
	}
	f.watchdog.Reset(stallTimeout)
	_, err := f.out.writer.Write(f.unsent)
	f.watchdog.Stop()
	if err != nil {
		return f.lose(err)
	}
	f.unsent = f.unsent[:0]
	return nil
}

func (f *remoteFile) receive() (*reply, error) {
	alive := func() { f.watchdog.Reset(stallTimeout) }
	alive()
	r := &reply{}
	err := readFrame(f.in, r, alive)
	if !f.watchdog.Stop() && err != nil {
		err = errStalled
	} else if err == nil && len(r.Data) != len(r.Numbers)*pagedb.PageSize {
		err = errors.New("invalid reply")
	}
	if err != nil {
		return nil, f.lose(err)
	}
	f.confirmed, f.position = *cmp.Or(r.Confirmation, &replica.Confirmation{}), r.Position
	return r, r.err()
}

func (f *remoteFile) call(r *request) (*reply, error) {
	if err := f.send(r, true); err != nil {
		return nil, err
	}
	return f.receive()
}

func (f *remoteFile) begin(_ context.Context, b beginning) error {
	from := f.cache.positionOf(f.target)
	b.History, b.Version = from.history, from.version
	return f.started(from, func() (*reply, error) { return f.call(&request{Op: opBegin, Begin: b}) })
}

// started sets up a transaction from the reply to opBegin.
func (f *remoteFile) started(from position, receive func() (*reply, error)) error {
	r, err := receive()
	if f.lost != nil {
		return fmt.Errorf("%w: %w", errOtherPrimary, err)
	} else if err != nil {
		return err
	}
	if f.cache != nil {
		f.cache.advance(f.target, from, r)
	}
	f.at, f.pages, f.wrote, f.privateFrom = position{r.History, r.Version}, r.Pages, false, math.MaxUint32
	f.recent, f.private = map[uint32][]byte{}, map[uint32]bool{0: true} // the header is not shown as it is stored
	for _, number := range r.Unconfirmed {
		f.private[number] = true
	}
	if r.Uncacheable {
		f.privateFrom = 0
	}
	f.inCopy, f.pending = position{}, r.Pending || r.Uncacheable || len(r.Unconfirmed) > 0
	if len(r.Unconfirmed) == 0 && !r.Uncacheable {
		f.inCopy = position{r.CopyHistory, r.Version}
	}
	f.keepPages(r)
	return nil
}

func (f *remoteFile) isShared(number uint32) bool {
	return f.cache != nil && number < f.privateFrom && !f.private[number]
}

// makeRoom forgets the recent pages if there would be too many.
func (f *remoteFile) makeRoom(pages int) {
	if len(f.recent)+pages > maxRecentPages {
		clear(f.recent)
	}
}

func (f *remoteFile) keepPages(r *reply) {
	f.makeRoom(len(r.Numbers))
	for i, number := range r.Numbers {
		page := bytes.Clone(r.Data[i*pagedb.PageSize:][:pagedb.PageSize]) // one cached page must not keep the whole reply alive
		f.recent[number] = page
		if f.isShared(number) {
			f.cache.put(f.target, f.at, number, page)
		}
	}
}

func (f *remoteFile) state() (pages uint32, history uint64) { return f.pages, f.at.history }

func (f *remoteFile) confirmation() replica.Confirmation { return f.confirmed }

func (f *remoteFile) reached() bookmark.Position { return f.position }

func (f *remoteFile) beganOnPending() bool { return f.pending }

func (f *remoteFile) equivalent() position { return f.inCopy }

func (f *remoteFile) read(number uint32, page []byte) error {
	if number >= f.pages {
		clear(page)
		return nil
	}
	data := f.recent[number]
	if data == nil && f.isShared(number) {
		data = f.cache.get(f.target, f.at, number)
	}
	if data == nil {
		if f.window = min(2*f.window, maxReadPages); number != f.next || f.window == 0 {
			f.window = minReadPages
		}
		r, err := f.call(&request{Op: opRead, Number: number, Count: f.window})
		if err != nil {
			return err
		}
		f.keepPages(r)
		if f.next, data = number+f.window, f.recent[number]; data == nil {
			return f.lose(errors.New("invalid reply"))
		}
	}
	copy(page, data)
	return nil
}

func (f *remoteFile) reserve() error {
	_, err := f.call(&request{Op: opReserve})
	if f.lost != nil { // SQLite repeats the statement, whose Begin finds the new primary
		return fmt.Errorf("%w: %v", pagedb.ErrBusy, err)
	}
	return err
}

func (f *remoteFile) write(number uint32, page []byte) error {
	f.makeRoom(1)
	f.recent[number], f.private[number], f.pages, f.wrote = bytes.Clone(page), true, max(f.pages, number+1), true
	return f.send(&request{Op: opWrite, Number: number, Data: page}, false)
}

func (f *remoteFile) truncate(pages uint32) error {
	maps.DeleteFunc(f.recent, func(number uint32, _ []byte) bool { return number >= pages })
	f.pages, f.privateFrom, f.wrote = pages, min(f.privateFrom, pages), true
	return f.send(&request{Op: opTruncate, Count: pages}, false)
}

func (f *remoteFile) commit(context.Context) error {
	if f.lost != nil {
		return f.lost
	}
	_, err := f.call(&request{Op: opCommit})
	if f.lost != nil && f.wrote {
		err = pagedb.ErrUnknown
	}
	f.wrote = false
	return err
}

func (f *remoteFile) wait(context.Context) error {
	_, err := f.call(&request{Op: opWait})
	return err
}

func (f *remoteFile) end() {
	_ = f.send(&request{Op: opEnd}, true) // a lost stream ends the transaction too
}
