// Package engine keeps buckets of keys and values on one machine's disk: an embedded nats-server that listens
// nowhere and forms no cluster. A write is on the disk when it is acknowledged. Remote has buckets in a NATS cluster
// that somebody else runs.
//
// Each bucket is one stream, each key a subject in it, and the last message of a subject is the key's entry. What a
// bucket is for stands in the stream's metadata. The server can't cope with files that the disk has damaged, nor go on
// after a write has failed: the engine checks the files for it (block.go, salvage.go, scrub.go) and starts it anew
// (health.go). The package does not know where buckets live or who may use them. Open starts goroutines, Close ends them.
package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// MaxValue is how many bytes a value has at most.
const MaxValue = 8_000_000

// maxMessage is what nats-server is made for: a value and what stands before it.
const maxMessage = 8 << 20

// maxAnswers is how many messages the server may send before they are read: more than one batch has. The room for
// them is made for each request that has several answers.
const maxAnswers = 4096

// Config says where an Engine keeps its files.
type Config struct {
	Dir    string       // a folder for this engine alone; made if it is not there
	Logger *slog.Logger // default slog.Default()

	// Stuck is called once if the server loops for ever over a damaged bucket. Only a new process mends that, and
	// gets the directory when this one has ended. Optional.
	Stuck func()

	patience time.Duration // for the server to answer; default requestTime
}

// Engine is a running server. Its methods are safe for concurrent use.
type Engine struct {
	cfg    Config
	lock   *os.File
	stop   context.CancelFunc // ends work
	work   sync.WaitGroup
	stuck  atomic.Bool
	closed sync.Once

	running sync.RWMutex   // held for reading by who talks to the server, for writing while it is replaced
	server  *server.Server // nil = it does not run
	clients [4]client      // the server answers the reads of each in turn: a long one must not hold up other buckets

	creating sync.Mutex // held from the choice of a bucket's name until it is among buckets

	mu      sync.Mutex // guards buckets; nobody waits for the server while holding it
	buckets map[string]*Bucket
}

// client is a connection to the server.
type client struct {
	conn  *nats.Conn
	users atomic.Int32
}

const (
	startTime   = time.Minute      // for a directory with many buckets on a busy machine
	requestTime = 30 * time.Second // for a disk that is slow
)

// Open starts a server on a directory. After a crash it reads all that is there. ErrLocked = another process has it.
func Open(c Config) (*Engine, error) {
	c.Logger, c.patience = cmp.Or(c.Logger, slog.Default()), cmp.Or(c.patience, requestTime)
	ctx, stop := context.WithCancel(context.Background())
	e := &Engine{cfg: c, stop: stop, buckets: map[string]*Bucket{}}
	if err := e.open(); err != nil {
		e.Close()
		return nil, fmt.Errorf("open state in %s: %w", c.Dir, err)
	}
	e.work.Go(func() { e.watch(ctx) })
	e.work.Go(func() { e.scrubOften(ctx) })
	return e, nil
}

func (e *Engine) open() (err error) {
	if err := os.MkdirAll(e.cfg.Dir, 0o700); err != nil {
		return err
	}
	if e.lock, err = lock(filepath.Join(e.cfg.Dir, "lock")); err != nil {
		return err
	}
	found, err := e.salvageAll()
	if err != nil {
		return err
	}
	if err := e.start(); err != nil {
		return err
	}
	return e.load(found)
}

// start starts the server and connects to it.
func (e *Engine) start() (err error) {
	e.server, err = server.NewServer(&server.Options{
		ServerName: "perigee", DontListen: true, NoSigs: true, NoSystemAccount: true, DisableJetStreamBanner: true,
		JetStream: true, StoreDir: e.cfg.Dir, SyncAlways: true, MaxPayload: maxMessage, MaxControlLine: 16 << 10,
		JetStreamMaxMemory: 1, JetStreamMaxStore: 1 << 60, // how much fits is seen before each write
	})
	if err != nil {
		return err
	}
	e.server.SetLoggerV2(logger{e}, false, false, false)
	e.server.Start()
	if !e.server.ReadyForConnections(startTime) {
		return fmt.Errorf("the store is not ready after %v", startTime)
	}
	for i := range e.clients {
		conn, err := nats.Connect("", nats.InProcessServer(e.server), nats.MaxReconnects(-1), nats.SyncQueueLen(maxAnswers), nats.Timeout(startTime))
		if err != nil {
			return err
		}
		e.clients[i].conn = conn
	}
	return nil
}

// shutdown ends the server, if it runs.
func (e *Engine) shutdown() {
	if e.server != nil {
		for i := range e.clients {
			e.clients[i].conn.Close()
			e.clients[i].conn = nil // which refuses all, and lets go of the server's memory
		}
		e.server.Shutdown()
		e.server.WaitForShutdown()
		e.server = nil
	}
}

// Close ends the server. What was acknowledged is on the disk, whether or not it is called.
func (e *Engine) Close() {
	e.closed.Do(func() {
		e.stop()
		e.work.Wait()
		if e.lock == nil || e.stuck.Load() {
			return
		}
		defer e.lock.Close()
		e.running.Lock()
		defer e.running.Unlock()
		ran := e.server != nil
		e.shutdown()
		faulty := e.faulty()
		for _, b := range faulty {
			_ = b.outdateIndex() // the disk may be full: the next write finds the fault again
		}
		if ran && len(faulty) == 0 {
			_ = os.WriteFile(filepath.Join(e.cfg.Dir, closedFile), nil, 0o600) // else the next start takes longer
		}
	})
}

// streams returns the directory that has one for each bucket.
func (e *Engine) streams() string { return filepath.Join(e.cfg.Dir, "jetstream", "$G", "streams") }

// load takes those of the buckets on the disk that the server has.
func (e *Engine) load(found map[string]*Bucket) error {
	for offset := 0; ; {
		var page server.JSApiStreamListResponse
		if err := e.call("STREAM.LIST", server.JSApiStreamListRequest{ApiPagedRequest: server.ApiPagedRequest{Offset: offset}}, &page); err != nil {
			return fmt.Errorf("list buckets: %w", err)
		}
		for _, s := range page.Streams {
			b := found[s.Config.Name]
			if err := json.Unmarshal([]byte(s.Config.Metadata[infoKey]), &b.info); err != nil {
				return fmt.Errorf("read what bucket %s is for: %w", b.id, err)
			}
			b.health.began.Store(s.State.LastSeq + 1)
			e.mu.Lock()
			e.buckets[b.id] = b
			e.mu.Unlock()
		}
		if offset += len(page.Streams); len(page.Streams) == 0 || offset >= page.Total {
			return nil
		}
	}
}

// Buckets returns all buckets that are here.
func (e *Engine) Buckets() (list []*Bucket) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, b := range e.buckets {
		list = append(list, b)
	}
	return list
}

// find returns a bucket by its ID; nil = it is not here.
func (e *Engine) find(id string) *Bucket {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.buckets[id]
}

// connection returns the one with the fewest users. The server is not replaced until done is called.
func (e *Engine) connection() (conn *nats.Conn, done func()) {
	e.running.RLock()
	c := &e.clients[0]
	for i := range e.clients {
		if e.clients[i].users.Load() < c.users.Load() {
			c = &e.clients[i]
		}
	}
	c.users.Add(1)
	return c.conn, func() {
		c.users.Add(-1)
		e.running.RUnlock()
	}
}

// request has the server answer a message.
func (e *Engine) request(subject string, body []byte) (*nats.Msg, error) {
	conn, done := e.connection()
	defer done()
	return conn.Request(subject, body, e.cfg.patience)
}

// call sends a request to the server's API.
func (e *Engine) call(what string, request, answer any) error {
	return callAPI(e.request, what, request, answer)
}

func callAPI(send func(subject string, body []byte) (*nats.Msg, error), what string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	m, err := send("$JS.API."+what, body)
	if err != nil {
		return err
	}
	var fault server.ApiResponse
	if err := errors.Join(json.Unmarshal(m.Data, &fault), json.Unmarshal(m.Data, answer)); err != nil {
		return err
	}
	if fault.Error != nil {
		return fault.Error
	}
	return nil
}
