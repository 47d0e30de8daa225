package engine

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/singleflight"
)

// RemoteConfig says how to reach a NATS cluster with JetStream that somebody else runs.
type RemoteConfig struct {
	Servers     []string // URLs, without passwords
	Credentials string   // file with a user's JWT and seed, read for each connection; "" = none are needed
	CA          string   // file with the authorities of the servers' certificates; "" = the system's
}

// Remote is a client of such a cluster. It connects when it is first used, and again whenever it has to. Its methods are
// safe for concurrent use.
type Remote struct {
	cfg     RemoteConfig
	once    singleflight.Group // those who wait for the same connection or bucket share its fate
	conn    atomic.Pointer[nats.Conn]
	buckets sync.Map // *RemoteBucket by ID
}

// NewRemote returns a client that is not connected yet.
func NewRemote(c RemoteConfig) *Remote { return &Remote{cfg: c} }

// remoteTime is for the cluster to answer; it may have to choose a leader first.
const remoteTime = 10 * time.Second

// Close ends the connection.
func (r *Remote) Close() { r.conn.Load().Close() }

func (r *Remote) connect() (*nats.Conn, error) {
	if conn := r.conn.Load(); conn != nil && !conn.IsClosed() {
		return conn, nil
	}
	_, err, _ := r.once.Do("", func() (any, error) {
		if conn := r.conn.Load(); conn != nil && !conn.IsClosed() {
			return nil, nil
		}
		// Nothing is kept for a later connection: a write that was refused must not happen minutes later.
		options := []nats.Option{nats.Name("perigee"), nats.MaxReconnects(-1), nats.ReconnectBufSize(-1), nats.PingInterval(remoteTime)}
		if r.cfg.Credentials != "" {
			options = append(options, nats.UserCredentials(r.cfg.Credentials))
		}
		if r.cfg.CA != "" {
			options = append(options, nats.RootCAs(r.cfg.CA))
		}
		conn, err := nats.Connect(strings.Join(r.cfg.Servers, ","), options...)
		if err == nil {
			r.conn.Store(conn)
		}
		return nil, err
	})
	return r.conn.Load(), err
}

// RemoteID returns the name that NATS and its tools know a bucket by. No name of a function has an underscore.
func RemoteID(function, bucket string) string { return "perigee_" + function + "_" + bucket }

// Bucket returns a bucket, creating it if necessary. The nonzero limits of info are applied to an existing bucket.
func (r *Remote) Bucket(info Info) (*RemoteBucket, error) { return r.bucket(info, true) }

// Open is like Bucket, but never changes the limits of an existing bucket.
func (r *Remote) Open(info Info) (*RemoteBucket, error) { return r.bucket(info, false) }

func (r *Remote) bucket(info Info, apply bool) (*RemoteBucket, error) {
	id := RemoteID(info.Function, info.Name)
	if cached, ok := r.buckets.Load(id); ok {
		if b := cached.(*RemoteBucket); !apply || b.apply && b.wanted == info.Limits {
			return b, nil
		}
	}
	b, err, _ := r.once.Do(id, func() (any, error) {
		b := &RemoteBucket{remote: r, id: id, info: info, wanted: info.Limits, apply: apply}
		err := b.ensure()
		if err == nil {
			r.buckets.Store(id, b)
		}
		return b, err
	})
	return b.(*RemoteBucket), err
}

// RemoteBucket is a usual key-value bucket of NATS. Reads ask the leader of its stream, since a replica may be behind.
// Its methods are safe for concurrent use.
type RemoteBucket struct {
	remote *Remote
	id     string
	info   Info
	wanted Limits // from the manifest
	apply  bool   // whether wanted overrides the settings of an existing bucket

	inspect    sync.Once
	hasForeign atomic.Bool // see foreign
}

var (
	// ErrChanged says that a key was written since it was read.
	ErrChanged = errors.New("the key was written meanwhile")
	// ErrTooLarge says that a cluster takes no value of this size.
	ErrTooLarge = errors.New("the value is larger than max_payload of the NATS servers")
)

// fieldOperation marks the message of a removed key.
const fieldOperation = "KV-Operation"

// Info returns what the bucket is for.
func (b *RemoteBucket) Info() Info { return b.info }

// ID returns the name of the bucket in NATS.
func (b *RemoteBucket) ID() string { return b.id }

func (b *RemoteBucket) stream() string { return "KV_" + b.id }
func (b *RemoteBucket) prefix() string { return "$KV." + b.id + "." }

// ensure makes the bucket, with three replicas in a cluster. An existing bucket keeps every setting that the
// manifest does not name.
func (b *RemoteBucket) ensure() error {
	conn, err := b.remote.connect()
	if err != nil {
		return err
	}
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), remoteTime)
	defer cancel()
	limits := b.info.Limits
	stream, err := js.Stream(ctx, b.stream())
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		c := jetstream.KeyValueConfig{Bucket: b.id, History: uint8(limits.History + 1), TTL: limits.Age, MaxBytes: limits.Size, Replicas: 1}
		c.Metadata = map[string]string{limitsKey: limitsMetadata(limits)}
		if conn.ConnectedClusterName() != "" {
			c.Replicas = 3
		}
		_, err = js.CreateKeyValue(ctx, c)
		return err
	}
	if err != nil {
		return err
	}
	c := stream.CachedInfo().Config
	if b.apply {
		c, err = applyLimits(ctx, js, c, limits)
	} else {
		b.info.Limits.Age = 0 // the server expires values by the TTL that the bucket really has
	}
	b.info.Limits.Size, b.info.Limits.History = max(c.MaxBytes, 0), int(c.MaxMsgsPerSubject-1)
	return err
}

// ask has the cluster answer a message.
func (b *RemoteBucket) ask(m *nats.Msg) (*nats.Msg, error) {
	conn, err := b.remote.connect()
	if err != nil {
		return nil, err
	}
	reply, err := conn.RequestMsg(m, remoteTime)
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		err = fmt.Errorf("%w, %d bytes", ErrTooLarge, conn.MaxPayload())
	case errors.Is(err, nats.ErrReconnectBufExceeded):
		err = errors.New("the connection is lost")
	case errors.Is(err, nats.ErrNoResponders):
		b.remote.buckets.Delete(b.id) // somebody may have deleted it
	}
	return reply, err
}

// call sends a request about the stream to the cluster's API.
func (b *RemoteBucket) call(what string, request, answer any) error {
	err := callAPI(func(subject string, body []byte) (*nats.Msg, error) {
		return b.ask(&nats.Msg{Subject: subject, Data: body})
	}, what+"."+b.stream(), request, answer)
	if server.IsNatsErr(err, server.JSStreamNotFoundErr) {
		b.remote.buckets.Delete(b.id)
	}
	return err
}

// Size returns what the bucket holds.
func (b *RemoteBucket) Size() (Size, error) {
	var answer struct{ State server.StreamState }
	err := b.call("STREAM.INFO", struct{}{}, &answer)
	return Size{Keys: answer.State.NumSubjects, Bytes: int64(answer.State.Bytes), Last: answer.State.LastSeq}, err
}

// Get is Bucket.Get.
func (b *RemoteBucket) Get(key string) (*Entry, error) {
	e, err := b.get(server.JSApiMsgGetRequest{LastFor: b.prefix() + subjectOf(key)})
	if errors.Is(err, ErrNone) && foreign(key) {
		return b.get(server.JSApiMsgGetRequest{LastFor: b.prefix() + key})
	}
	return e, err
}

func (b *RemoteBucket) get(request server.JSApiMsgGetRequest) (*Entry, error) {
	var answer struct{ Message server.StoredMsg }
	err := b.call("STREAM.MSG.GET", request, &answer)
	if server.IsNatsErr(err, server.JSNoMessageFoundErr) {
		return nil, ErrNone
	}
	m, h := answer.Message, nats.Header{}
	if len(m.Header) > 0 {
		h, err = nats.DecodeHeadersMsg(m.Header)
	}
	if err != nil {
		return nil, err
	}
	return &Entry{
		Key: b.key(m.Subject), Version: Version{Number: b.info.Number, Seq: m.Sequence}, Seq: m.Sequence, Time: m.Time.UTC(),
		Type: h.Get("Content-Type"), Removed: h.Get(fieldOperation)+h.Get(server.JSMarkerReason) != "", Value: m.Data,
	}, nil
}

// remotePage is how many entries one List reads: each is a round trip.
const remotePage = 100

// List is Bucket.List.
func (b *RemoteBucket) List(prefix string, from uint64, limit int) (list []*Entry, next uint64, err error) {
	list, next, err = readPage(b.next, b.filter(prefix), from, min(limit, remotePage))
	if b.hasForeign.Load() { // a foreign key may be hidden by its encoded form
		return current(b, withPrefix(list, prefix)), next, err
	}
	return latest(b, withPrefix(list, prefix)), next, err
}

// History is Bucket.History.
func (b *RemoteBucket) History(key string) ([]*Entry, error) {
	subject, err := b.subject(key)
	if err != nil {
		return nil, err
	}
	return readAll(b.next, subject)
}

func (b *RemoteBucket) next(filter string, from uint64) (*Entry, error) {
	return b.get(server.JSApiMsgGetRequest{Seq: from, NextFor: filter})
}

// Put writes an entry and returns its place. With after, the key's last entry must have that place, 0 for none: else
// the error is ErrChanged.
func (b *RemoteBucket) Put(e *Entry, after *uint64) (uint64, error) {
	subject, err := b.subject(e.Key)
	if err != nil {
		return 0, err
	}
	m := nats.NewMsg(subject)
	if m.Data = e.Value; e.Type != "" {
		m.Header.Set("Content-Type", e.Type)
	}
	if e.Removed {
		m.Header.Set(fieldOperation, "DEL")
	}
	if after != nil {
		m.Header.Set(server.JSExpectedLastSubjSeq, strconv.FormatUint(*after, 10))
	}
	seq, err := acked(b.ask(m))
	switch {
	case server.IsNatsErr(err, server.JSStreamWrongLastSequenceErrF, server.JSStreamWrongLastSequenceConstantErr):
		return 0, ErrChanged
	case errors.Is(err, ErrFull) && e.Removed && after != nil: // there is no room for a tombstone
		return *after, b.call("STREAM.PURGE", server.JSApiStreamPurgeRequest{Subject: m.Subject, Sequence: *after + 1}, new(struct{}))
	}
	return seq, err
}
