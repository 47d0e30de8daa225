package survive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// WriteKind is a way to write to a function's state.
type WriteKind int

// The kinds of write.
const (
	Put WriteKind = iota
	Message
	Webhook
	Transaction
	Blob
	writeKinds
)

// BucketWrites are the kinds of write that are stored in buckets.
var BucketWrites = []WriteKind{Put, Message, Webhook}

func (k WriteKind) String() string {
	return [...]string{"put", "message", "webhook", "transaction", "blob"}[k]
}

// ByKind holds a count for each WriteKind.
type ByKind [writeKinds]int

// Total returns the sum of the counts.
func (b ByKind) Total() (sum int) {
	for _, n := range b {
		sum += n
	}
	return sum
}

// StateCounts counts writes to a function's state.
type StateCounts struct {
	Acked    ByKind
	Lost     ByKind   // acknowledged, but missing or changed later
	Refused  int      // failed although the node that received the write was running
	Failures []string // describes the first lost and refused writes
}

// Add adds the counts of another run.
func (c *StateCounts) Add(o StateCounts) {
	for k := range writeKinds {
		c.Acked[k] += o.Acked[k]
		c.Lost[k] += o.Lost[k]
	}
	c.Refused, c.Failures = c.Refused+o.Refused, append(c.Failures, o.Failures...)
}

const (
	ledgerFunction = "ledger"
	webhookSecret  = "test-secret"
	queueKey       = "test-key"
	ledgerManifest = `
[state.kv]
[[on]]
queue = "jobs"
key = %q
path = "/job"
[[on]]
webhook = "github"
secret = "HOOK"
path = "/hook"
[placement.warm]
`
)

// deployLedgerFunction deploys the function that a stateLedger writes to, and waits until all nodes accept its webhooks.
// It also waits for their canary runs, because a node disables a revision if it is killed twice during one.
func (c *Cluster) deployLedgerFunction(ctx context.Context) error {
	if _, _, err := c.machines[0].operator.SetSecret(ctx, ledgerFunction, "HOOK", []byte(webhookSecret), &perigee.Policy{}); err != nil {
		return err
	}
	manifest := fmt.Sprintf(ledgerManifest, queueformat.DigestOf(queueKey))
	if slices.Contains(c.writes, Transaction) || slices.Contains(c.writes, Blob) {
		manifest = storesManifest + manifest
	}
	for _, m := range c.machines {
		manifest += string(m.region) + " = 1\n"
	}
	if err := retry(ctx, func() error { return c.Deploy(ctx, ledgerFunction, manifest) }); err != nil { // fails until all nodes are in service
		return err
	}
	for _, m := range c.machines {
		if err := retry(ctx, func() error { return errors.Join(stateWrite{kind: Webhook}.send(ctx, m), checkCanariesPassed(ctx, m)) }); err != nil {
			return err
		}
	}
	_, err := c.WaitReplicated(ctx, ledgerFunction)
	if err == nil && slices.Contains(c.writes, Transaction) {
		err = retry(ctx, func() error { _, err := runSQL(ctx, c.machines[0], sqlRequest(ledgerSchema)); return err })
	}
	return err
}

func checkCanariesPassed(ctx context.Context, m *nodeProcess) error {
	f, _, err := m.operator.Function(ctx, ledgerFunction)
	if err != nil {
		return err
	}
	nodes, err := m.operator.Nodes(ctx)
	if f.Rollout != nil || slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool {
		return n.Revisions[f.Live.ID] != perigee.Warm || n.Canaries[f.Live.ID] != perigee.CanaryNone
	}) {
		return fmt.Errorf("%s has not passed its canary run on all nodes", ledgerFunction)
	}
	return err
}

// stateLedger writes to a function's state, and verifies that the acknowledged writes still exist. Every write has its
// own key, so a later write cannot hide a loss. The zero value is ready for use.
type stateLedger struct {
	lastNumber atomic.Uint64

	mu       sync.Mutex // guards the fields below
	acked    []stateWrite
	verified int // length of the prefix of acked that has been verified once
	counts   StateCounts
}

// writeUntil runs a writer of each kind for each node until ctx is canceled. It then waits for the writes in flight,
// because those are the most likely to be lost.
func (l *stateLedger) writeUntil(ctx context.Context, nodes []*nodeProcess, kinds []WriteKind, interval time.Duration) {
	var wg sync.WaitGroup
	for _, m := range nodes {
		for _, kind := range kinds {
			wg.Go(func() {
				for ctx.Err() == nil {
					if l.write(context.WithoutCancel(ctx), m, kind) != nil {
						backoff.Sleep(ctx, 10*time.Millisecond)
					}
					backoff.Sleep(ctx, interval)
				}
			})
		}
	}
	wg.Wait()
}

// write sends a new write through a node and records the outcome.
func (l *stateLedger) write(ctx context.Context, m *nodeProcess, kind WriteKind) error {
	w, epoch := stateWrite{kind, l.lastNumber.Add(1)}, m.downtime.transitions.Load()
	err := w.send(ctx, m)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.acked = append(l.acked, w)
		l.counts.Acked[kind]++
	} else if !m.downtime.active() && m.downtime.transitions.Load() == epoch {
		l.counts.Refused++
		l.report("%s %d was refused by %s: %v", kind, w.number, m.region, err)
	}
	return err
}

// report describes a failure. The caller holds mu.
func (l *stateLedger) report(format string, args ...any) {
	if len(l.counts.Failures) < maxReportedFailures {
		l.counts.Failures = append(l.counts.Failures, time.Now().UTC().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
	}
}

const verifiers = 16 // concurrent requests of verify

// verify counts the lost writes among those that were acknowledged since the last call.
func (l *stateLedger) verify(ctx context.Context, m *nodeProcess) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	pending := l.acked[l.verified:]
	exists, errs := make([]bool, len(pending)), make([]error, verifiers)
	var wg sync.WaitGroup
	for v := range verifiers {
		wg.Go(func() {
			for i := v; i < len(pending) && errs[v] == nil; i += verifiers {
				errs[v] = retry(ctx, func() (err error) { exists[i], err = pending[i].exists(ctx, m); return err })
			}
		})
	}
	wg.Wait()
	if cmp.Or(errs...) != nil {
		return fmt.Errorf("verify the acknowledged writes: %w", cmp.Or(errs...))
	}
	kept := l.acked[:l.verified]
	for i, w := range pending {
		if exists[i] {
			kept = append(kept, w)
		} else {
			l.counts.Lost[w.kind]++
			l.report("%s %d was acknowledged, but is lost", w.kind, w.number)
		}
	}
	l.acked, l.verified = kept, len(kept)
	return nil
}

// verifyAll also finds writes that survived one fault but not a later one.
func (l *stateLedger) verifyAll(ctx context.Context, m *nodeProcess) error {
	l.verified = 0
	if err := l.verify(ctx, m); err != nil || l.counts.Acked[Transaction] == 0 {
		return err
	}
	return checkDatabase(ctx, m)
}

// stateWrite is one write to ledgerFunction.
type stateWrite struct {
	kind   WriteKind
	number uint64
}

func (w stateWrite) id() string { return strconv.FormatUint(w.number, 10) }

// body returns the value or message. Some are large, so that the database also runs checkpoints during a test.
func (w stateWrite) body() []byte {
	if w.kind == Blob && w.number%32 == 1 { // several chunks
		return bytes.Repeat([]byte(w.id()+" "), 600_000/len(w.id()+" "))
	}
	if w.number%16 == 1 {
		return bytes.Repeat([]byte(w.id()+" "), 10_000)
	}
	return []byte(w.id())
}

// send returns nil if the node acknowledges the write.
func (w stateWrite) send(ctx context.Context, m *nodeProcess) error {
	var err error
	switch w.kind {
	case Put:
		_, _, err = exchange(ctx, m.adminTransport(), http.MethodPut, bucketURL("kv", w.id()), nil, w.body())
	case Message: // the delay keeps it in the queue
		_, err = w.postToGateway(ctx, m, "/.well-known/perigee/queue/jobs?delay=1d", http.Header{"Ce-Id": {w.id()}, "Authorization": {"Bearer " + queueKey}})
	case Webhook:
		_, err = w.sendWebhook(ctx, m)
	case Transaction:
		err = w.commit(ctx, m)
	case Blob:
		_, _, err = exchange(ctx, m.adminTransport(), http.MethodPut, blobURL(w.id()), nil, w.body())
	}
	return err
}

// exists reports whether the write is stored. A webhook is stored if the node recognizes it as a duplicate.
func (w stateWrite) exists(ctx context.Context, m *nodeProcess) (bool, error) {
	if w.kind == Webhook {
		status, err := w.sendWebhook(ctx, m)
		return status == http.StatusOK, err
	}
	if w.kind == Transaction {
		return w.isCommitted(ctx, m)
	}
	url := bucketURL("kv", w.id())
	if w.kind == Blob {
		url = blobURL(w.id())
	} else if w.kind == Message {
		url = bucketURL(kv.Messages, (&queueformat.Message{ID: w.id()}).Key("jobs"))
	}
	status, value, err := exchange(ctx, m.adminTransport(), http.MethodGet, url, nil, nil)
	if status == http.StatusNotFound {
		return false, nil
	}
	if err == nil && w.kind == Message {
		message, err := queueformat.Decode(value)
		return err == nil && bytes.Equal(message.Body, w.body()), nil
	}
	return bytes.Equal(value, w.body()), err
}

func (w stateWrite) sendWebhook(ctx context.Context, m *nodeProcess) (status int, err error) {
	signature := hmac.New(sha256.New, []byte(webhookSecret))
	signature.Write(w.body())
	header := http.Header{"X-Github-Delivery": {w.id()}, "X-Github-Event": {"push"}, "X-Hub-Signature-256": {"sha256=" + hex.EncodeToString(signature.Sum(nil))}}
	return w.postToGateway(ctx, m, "/hook", header)
}

func (w stateWrite) postToGateway(ctx context.Context, m *nodeProcess, path string, header http.Header) (status int, err error) {
	transport := transports(ctx, m)[0].(*http.Transport)
	transport.DisableKeepAlives = true
	status, _, err = exchange(ctx, transport, http.MethodPost, "http://"+ledgerFunction+"."+domain+path, header, w.body())
	return status, err
}

func bucketURL(bucket, key string) string {
	return "http://perigee/v1/state/" + ledgerFunction + "/" + bucket + "?uri=/" + key
}

// exchange sends a request and reads the response. A status other than 2xx is also returned as an error.
func exchange(ctx context.Context, rt http.RoundTripper, method, url string, header http.Header, body []byte) (status int, response []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if header != nil {
		r.Header = header
	}
	resp, err := rt.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	if response, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(response))
	}
	return resp.StatusCode, response, err
}
