package nats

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

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// RemoteConfig describes how to connect to an external NATS cluster with JetStream.
type RemoteConfig struct {
	Servers     []string // URLs, without passwords
	Credentials string   // file with a user's JWT and seed, read on each connection; "" for no authentication
	CA          string   // file with the CA certificates that verify the servers; "" for the system roots
}

// Remote is a client of an external NATS cluster. It connects on first use and reconnects as needed. Its methods are
// safe for concurrent use.
type Remote struct {
	cfg             RemoteConfig
	connectAttempts singleflight.Group // concurrent callers share one attempt to connect or to open a bucket
	conn            atomic.Pointer[nats.Conn]
	buckets         sync.Map // *RemoteBucket by ID
}

// NewRemote returns a client that is not connected yet.
func NewRemote(c RemoteConfig) *Remote { return &Remote{cfg: c} }

// remoteTimeout limits a request to the cluster, which may have to elect a leader first.
const remoteTimeout = 10 * time.Second

// Close closes the connection.
func (r *Remote) Close() { r.conn.Load().Close() }

func (r *Remote) connect() (*nats.Conn, error) {
	if conn := r.conn.Load(); conn != nil && !conn.IsClosed() {
		return conn, nil
	}
	_, err, _ := r.connectAttempts.Do("", func() (any, error) {
		if conn := r.conn.Load(); conn != nil && !conn.IsClosed() {
			return nil, nil
		}
		// Do not buffer messages while disconnected: a write that was reported as failed must not be applied minutes
		// later.
		options := []nats.Option{nats.Name("perigee"), nats.MaxReconnects(-1), nats.ReconnectBufSize(-1), nats.PingInterval(remoteTimeout)}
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

// RemoteID returns a bucket's name in NATS. The name is unambiguous because function names contain no underscores.
func RemoteID(function, bucket string) string { return "perigee_" + function + "_" + bucket }

// Bucket returns a bucket, creating it if necessary. The nonzero limits of info are applied to an existing bucket.
func (r *Remote) Bucket(info Info) (*RemoteBucket, error) { return r.openBucket(info, true) }

// Open is like Bucket, but never changes the limits of an existing bucket.
func (r *Remote) Open(info Info) (*RemoteBucket, error) { return r.openBucket(info, false) }

func (r *Remote) openBucket(info Info, apply bool) (*RemoteBucket, error) {
	id := RemoteID(info.Function, info.Name)
	if cached, ok := r.buckets.Load(id); ok {
		if b := cached.(*RemoteBucket); !apply || (b.overrideLimits && b.manifestLimits == info.Limits) {
			return b, nil
		}
	}
	b, err, _ := r.connectAttempts.Do(id, func() (any, error) {
		b := &RemoteBucket{remote: r, id: id, info: info, manifestLimits: info.Limits, overrideLimits: apply}
		err := b.createOrUpdate()
		if err == nil {
			r.buckets.Store(id, b)
		}
		return b, err
	})
	return b.(*RemoteBucket), err
}

// RemoteBucket is a standard NATS key-value bucket. Reads go to the stream's leader, because a replica may lag. Its
// methods are safe for concurrent use.
type RemoteBucket struct {
	remote         *Remote
	id             string
	info           Info
	manifestLimits perigee.BucketLimits // the limits that the function's manifest declares
	overrideLimits bool                 // whether manifestLimits overrides the settings of an existing bucket

	unencodedKeyCheck sync.Once
	hasUnencodedKeys  atomic.Bool // other NATS clients have written keys that are not in Perigee's encoding
}

var (
	// ErrChanged is returned by a conditional write if the key was modified after it was read.
	ErrChanged = errors.New("the key was modified concurrently")
	// ErrTooLarge is returned if a value exceeds the cluster's maximum message size.
	ErrTooLarge = errors.New("the value is larger than max_payload of the NATS servers")
)

// headerOperation is the header that marks a message as a tombstone.
const headerOperation = "KV-Operation"

// Info returns the bucket's metadata.
func (b *RemoteBucket) Info() Info { return b.info }

// ID returns the name of the bucket in NATS.
func (b *RemoteBucket) ID() string { return b.id }

func (b *RemoteBucket) streamName() string    { return "KV_" + b.id }
func (b *RemoteBucket) subjectPrefix() string { return "$KV." + b.id + "." }

// createOrUpdate creates the bucket if it does not exist, with three replicas if NATS is clustered. An existing bucket
// keeps every setting that the manifest does not name.
func (b *RemoteBucket) createOrUpdate() error {
	conn, err := b.remote.connect()
	if err != nil {
		return err
	}
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), remoteTimeout)
	defer cancel()
	limits := b.info.Limits
	stream, err := js.Stream(ctx, b.streamName())
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		c := jetstream.KeyValueConfig{
			Bucket:   b.id,
			History:  uint8(limits.History + 1),
			TTL:      limits.Age,
			MaxBytes: limits.Size,
			Replicas: 1,
		}
		c.Metadata = map[string]string{limitsMetadataKey: limitsMetadata(limits)}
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
	if b.overrideLimits {
		c, err = applyLimits(ctx, js, c, limits)
	} else {
		b.info.Limits.Age = 0 // the server expires values by the TTL that the bucket really has
	}
	b.info.Limits.Size, b.info.Limits.History = max(c.MaxBytes, 0), int(c.MaxMsgsPerSubject-1)
	return err
}

// request sends a message to the cluster and returns the reply.
func (b *RemoteBucket) request(m *nats.Msg) (*nats.Msg, error) {
	conn, err := b.remote.connect()
	if err != nil {
		return nil, err
	}
	reply, err := awaitResponder(func() (*nats.Msg, error) { return conn.RequestMsg(m, remoteTimeout) })
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		err = fmt.Errorf("%w, %d bytes", ErrTooLarge, conn.MaxPayload())
	case errors.Is(err, nats.ErrReconnectBufExceeded):
		err = errors.New("the connection to NATS was lost")
	case errors.Is(err, nats.ErrNoResponders):
		b.remote.buckets.Delete(b.id) // the bucket may have been deleted
	}
	return reply, err
}

// awaitResponder repeats a request for up to a second while no server subscribes to its subject, as happens just after a bucket
// was created or its leader changed. Such a request has reached nobody, so a write still applies only once.
func awaitResponder(send func() (*nats.Msg, error)) (*nats.Msg, error) {
	const repeats, pause = 10, 100 * time.Millisecond
	for attempt := 0; ; attempt++ {
		reply, err := send()
		if !errors.Is(err, nats.ErrNoResponders) || attempt == repeats {
			return reply, err
		}
		time.Sleep(pause)
	}
}

// call sends a request about the stream to the cluster's API.
func (b *RemoteBucket) call(operation string, request, answer any) error {
	err := callAPI(func(subject string, body []byte) (*nats.Msg, error) {
		return b.request(&nats.Msg{Subject: subject, Data: body})
	}, operation+"."+b.streamName(), request, answer)
	if server.IsNatsErr(err, server.JSStreamNotFoundErr) {
		b.remote.buckets.Delete(b.id)
	}
	return err
}

// Size returns the bucket's key count, size in bytes and last sequence number.
func (b *RemoteBucket) Size() (Size, error) {
	var answer struct{ State server.StreamState }
	err := b.call("STREAM.INFO", struct{}{}, &answer)
	return Size{Keys: answer.State.NumSubjects, Bytes: int64(answer.State.Bytes), Last: answer.State.LastSeq}, err
}

// Get is like Bucket.Get.
func (b *RemoteBucket) Get(key string) (*store.Entry, error) {
	e, err := b.get(server.JSApiMsgGetRequest{LastFor: b.subjectPrefix() + keyToSubject(key)})
	if errors.Is(err, ErrNone) && isUnencodedNATSKey(key) {
		return b.get(server.JSApiMsgGetRequest{LastFor: b.subjectPrefix() + key})
	}
	return e, err
}

func (b *RemoteBucket) get(request server.JSApiMsgGetRequest) (*store.Entry, error) {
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
	return &store.Entry{
		Key:      b.key(m.Subject),
		Version:  store.Version{Number: b.info.Number, Seq: m.Sequence},
		Position: m.Sequence,
		Time:     m.Time.UTC(),
		Type:     h.Get("Content-Type"),
		Removed:  h.Get(headerOperation)+h.Get(server.JSMarkerReason) != "",
		Value:    m.Data,
		Size:     len(m.Data),
	}, nil
}

// maxRemotePageEntries limits the entries that one call to List reads, because each costs a round trip.
const maxRemotePageEntries = 100

// List is like Bucket.List.
func (b *RemoteBucket) List(prefix string, from uint64, limit int) (list []*store.Entry, next uint64, err error) {
	list, next, err = readPage(b.nextEntry, b.filter(prefix), from, min(limit, maxRemotePageEntries))
	if b.hasUnencodedKeys.Load() { // skip a key written by another NATS client if Perigee's encoding of that key exists too
		return filterCurrentEntries(b, withPrefix(list, prefix)), next, err
	}
	return withoutHistory(b, withPrefix(list, prefix)), next, err
}

// History is like Bucket.History.
func (b *RemoteBucket) History(key string) ([]*store.Entry, error) {
	subject, err := b.subject(key)
	if err != nil {
		return nil, err
	}
	return readAll(b.nextEntry, subject)
}

func (b *RemoteBucket) nextEntry(filter string, from uint64) (*store.Entry, error) {
	return b.get(server.JSApiMsgGetRequest{Seq: from, NextFor: filter})
}

// Put writes an entry and returns its sequence number. If after is not nil, the key's latest entry must have that
// sequence number, or 0 if the key must not exist. Otherwise Put returns ErrChanged.
func (b *RemoteBucket) Put(e *store.Entry, after *uint64) (uint64, error) {
	subject, err := b.subject(e.Key)
	if err != nil {
		return 0, err
	}
	m := nats.NewMsg(subject)
	m.Data = e.Value
	if e.Type != "" {
		m.Header.Set("Content-Type", e.Type)
	}
	if e.Removed {
		m.Header.Set(headerOperation, "DEL")
	}
	if after != nil {
		m.Header.Set(server.JSExpectedLastSubjSeq, strconv.FormatUint(*after, 10))
	}
	seq, err := parseAck(b.request(m))
	switch {
	case server.IsNatsErr(err, server.JSStreamWrongLastSequenceErrF, server.JSStreamWrongLastSequenceConstantErr):
		return 0, ErrChanged
	case errors.Is(err, ErrFull) && e.Removed && after != nil: // there is no space for a tombstone
		return *after, b.call("STREAM.PURGE", server.JSApiStreamPurgeRequest{Subject: m.Subject, Sequence: *after + 1}, new(struct{}))
	}
	return seq, err
}
