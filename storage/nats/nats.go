// Package nats stores key-value buckets in NATS JetStream. Remote accesses buckets in an external NATS cluster, for
// functions that set store = "nats". Engine runs an embedded nats-server on a local directory; it opens no ports and
// forms no cluster, and it acknowledges a write only once the write is on disk. The embedded server is now used only to
// read and convert the data of earlier releases.
//
// Each bucket is a stream, each key is a subject in that stream, and the last message on a subject is the key's entry.
// The bucket's Info is stored in the stream's metadata. The server cannot handle corrupt files or continue after a
// failed write, so the engine verifies the files (block.go, salvage.go, scrub.go) and restarts the server (health.go).
// The package does not deal with the placement of buckets or with access control. Open starts goroutines, and Close
// stops them.
package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// MaxValue is the maximum size of a value in bytes.
const MaxValue = 8_000_000

// maxMessageBytes is the largest message that nats-server is designed for. It holds a value and the entry's header.
const maxMessageBytes = 8 << 20

// maxPendingReplies is the number of unread messages that a subscription can buffer, which must exceed the size of a
// batch. The buffer is allocated for each request that has several replies.
const maxPendingReplies = 4096

// Config configures an Engine.
type Config struct {
	Dir    string       // directory used only by this engine; created if missing
	Logger *slog.Logger // default slog.Default()
}

// Engine is a running server. Its methods are safe for concurrent use.
type Engine struct {
	cfg            Config
	dirLock        *os.File
	stopBackground context.CancelFunc // stops the background goroutines
	background     sync.WaitGroup
	closeOnce      sync.Once

	serverMu sync.RWMutex  // held for reading during requests to the server, and for writing during a restart
	server   runningServer // nil while the server is stopped
	clients  [4]client     // the server handles each connection's reads in order, and a slow read must not block other buckets

	createMu sync.Mutex // held from choosing a bucket's ID until the bucket is added to buckets

	mu      sync.Mutex // guards buckets; never held while waiting for the server
	buckets map[string]*Bucket
}

// client is a connection to the server.
type client struct {
	conn        *nats.Conn
	activeUsers atomic.Int32
}

const (
	startTimeout   = time.Minute      // allows for many buckets on a busy machine
	requestTimeout = 30 * time.Second // allows for a slow disk
)

// Open starts a server on a directory. After a crash, it verifies all files first. It returns ErrLocked if another
// process is using the directory.
func Open(c Config) (*Engine, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	ctx, stop := context.WithCancel(context.Background())
	e := &Engine{cfg: c, stopBackground: stop, buckets: map[string]*Bucket{}}
	if err := e.open(); err != nil {
		e.Close()
		return nil, fmt.Errorf("open state in %s: %w", c.Dir, err)
	}
	e.background.Go(func() { e.repairLoop(ctx) })
	e.background.Go(func() { e.scrubLoop(ctx) })
	return e, nil
}

func (e *Engine) open() (err error) {
	if err := os.MkdirAll(e.cfg.Dir, 0o700); err != nil {
		return err
	}
	if e.dirLock, err = lockFile(filepath.Join(e.cfg.Dir, "lock")); err != nil {
		return err
	}
	found, err := e.salvageAll()
	if err != nil {
		return err
	}
	if err := e.startServer(); err != nil {
		return err
	}
	return e.loadBuckets(found)
}

// runningServer hides a *server.Server, whose generic code every importer of this package would otherwise compile again.
type runningServer interface {
	Shutdown()
	WaitForShutdown()
}

// startServer starts the server and connects to it.
func (e *Engine) startServer() error {
	s, err := server.NewServer(&server.Options{
		ServerName:             "perigee",
		DontListen:             true,
		NoSigs:                 true,
		NoSystemAccount:        true,
		DisableJetStreamBanner: true,
		JetStream:              true,
		StoreDir:               e.cfg.Dir,
		SyncAlways:             true,
		MaxPayload:             maxMessageBytes,
		MaxControlLine:         16 << 10,
		JetStreamMaxMemory:     1,
		JetStreamMaxStore:      1 << 60, // free space is checked before each write
	})
	if err != nil {
		return err
	}
	e.server = s
	s.SetLoggerV2(serverLogger{e}, false, false, false)
	s.Start()
	if !s.ReadyForConnections(startTimeout) {
		return fmt.Errorf("the embedded NATS server is not ready after %v", startTimeout)
	}
	for i := range e.clients {
		conn, err := nats.Connect("", nats.InProcessServer(s), nats.MaxReconnects(-1), nats.SyncQueueLen(maxPendingReplies), nats.Timeout(startTimeout))
		if err != nil {
			return err
		}
		e.clients[i].conn = conn
	}
	return nil
}

// shutdown stops the server if it is running.
func (e *Engine) shutdown() {
	if e.server != nil {
		for i := range e.clients {
			e.clients[i].conn.Close()
			e.clients[i].conn = nil // a nil connection fails all requests, and lets the server's memory be freed
		}
		e.server.Shutdown()
		e.server.WaitForShutdown()
		e.server = nil
	}
}

// Close stops the server. Acknowledged writes are on disk even if Close is never called.
func (e *Engine) Close() {
	e.closeOnce.Do(func() {
		e.stopBackground()
		e.background.Wait()
		if e.dirLock == nil {
			return
		}
		defer e.dirLock.Close()
		e.serverMu.Lock()
		defer e.serverMu.Unlock()
		ran := e.server != nil
		e.shutdown()
		faulty := e.faultyBuckets()
		for _, b := range faulty {
			_ = b.invalidateIndex() // may fail on a full disk, in which case the next write detects the fault again
		}
		if ran && len(faulty) == 0 {
			_ = os.WriteFile(filepath.Join(e.cfg.Dir, cleanShutdownFile), nil, 0o600) // if this fails, the next start only takes longer
		}
	})
}

// streamsDir returns the directory that contains one subdirectory per bucket.
func (e *Engine) streamsDir() string { return filepath.Join(e.cfg.Dir, "jetstream", "$G", "streams") }

// loadBuckets registers the buckets that were found on disk and that the server has loaded.
func (e *Engine) loadBuckets(found map[string]*Bucket) error {
	for offset := 0; ; {
		var page server.JSApiStreamListResponse
		if err := e.call("STREAM.LIST", server.JSApiStreamListRequest{ApiPagedRequest: server.ApiPagedRequest{Offset: offset}}, &page); err != nil {
			return fmt.Errorf("list buckets: %w", err)
		}
		for _, s := range page.Streams {
			b := found[s.Config.Name]
			if err := json.Unmarshal([]byte(s.Config.Metadata[infoMetadataKey]), &b.info); err != nil {
				return fmt.Errorf("read the metadata of bucket %s: %w", b.id, err)
			}
			e.mu.Lock()
			e.buckets[b.id] = b
			e.mu.Unlock()
		}
		offset += len(page.Streams)
		if len(page.Streams) == 0 || offset >= page.Total {
			return nil
		}
	}
}

// Buckets returns all local buckets.
func (e *Engine) Buckets() []*Bucket {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Values(e.buckets))
}

// bucketByID returns the bucket with an ID, or nil if there is none.
func (e *Engine) bucketByID(id string) *Bucket {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.buckets[id]
}

// acquireConn returns the connection with the fewest users. The server is not restarted until done is called.
func (e *Engine) acquireConn() (conn *nats.Conn, done func()) {
	e.serverMu.RLock()
	c := &e.clients[0]
	for i := range e.clients {
		if e.clients[i].activeUsers.Load() < c.activeUsers.Load() {
			c = &e.clients[i]
		}
	}
	c.activeUsers.Add(1)
	return c.conn, func() {
		c.activeUsers.Add(-1)
		e.serverMu.RUnlock()
	}
}

// request sends a message to the server and returns the reply.
func (e *Engine) request(subject string, body []byte) (*nats.Msg, error) {
	conn, done := e.acquireConn()
	defer done()
	return conn.Request(subject, body, requestTimeout)
}

// call sends a request to the server's JetStream API.
func (e *Engine) call(operation string, request, answer any) error {
	return callAPI(e.request, operation, request, answer)
}

func callAPI(send func(subject string, body []byte) (*nats.Msg, error), operation string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	m, err := send("$JS.API."+operation, body)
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
