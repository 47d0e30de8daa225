package wasihttp

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

// bucketName is the name of a key-value bucket. Operations become requests to http://<bucket>.state.internal/<key>, so
// they have the same semantics and limits as the HTTP API.
type bucketName string

var keyValueStoreFunctions = []hostFunction{
	{"open", "iii:", openBucket},
	{"[method]bucket.get", "iiii:", getKey},
	{"[method]bucket.set", "iiiiii:", setKey},
	{"[method]bucket.delete", "iiii:", deleteKey},
	{"[method]bucket.exists", "iiii:", keyExists},
	{"[method]bucket.list-keys", "iiiii:", listKeys},
	{"[resource-drop]bucket", "i:", dropResource},
}

var keyValueAtomicsFunctions = []hostFunction{
	{"increment", "iiiIi:", increment},
	{"[static]cas.new", "iiii:", func(c *Call, p []uint64) {
		s, err := c.newCAS(getResource[bucketName](c, p[0]), c.readString(p[1], p[2]))
		if c.putStoreResult(p[3], 4, err) {
			c.putUint32(p[3]+4, c.addResource(s))
		}
	}},
	{"[method]cas.current", "ii:", func(c *Call, p []uint64) {
		c.putStoredValue(p[1], getResource[*compareAndSwapOp](c, p[0]).expectedValue, nil)
	}},
	{"swap", "iiii:", compareAndSwap},
	{"[resource-drop]cas", "i:", dropResource},
}

var keyValueBatchFunctions = []hostFunction{
	{"get-many", "iiii:", getMany(putOptionalPair)},
	{"[spin]get-many", "iiii:", getMany(putPairWithOption)}, // the linker chooses by the imported type
	{"set-many", "iiii:", func(c *Call, p []uint64) {
		b := getResource[bucketName](c, p[0])
		c.putStoreResult(p[3], 4, c.sendStoreBatch(p[2], func(i uint64) (*http.Request, error) {
			at := p[1] + 16*i
			return b.keyRequest(http.MethodPut, c.readStringAt(at), c.Read(c.mod, uint32(c.getUint32(at+8)), uint32(c.getUint32(at+12))))
		}, func(uint64, *storedValue) {}))
	}},
	{"delete-many", "iiii:", func(c *Call, p []uint64) {
		b := getResource[bucketName](c, p[0])
		c.putStoreResult(p[3], 4, c.sendStoreBatch(p[2], func(i uint64) (*http.Request, error) {
			return b.keyRequest(http.MethodDelete, c.readStringAt(p[1]+8*i), nil)
		}, func(uint64, *storedValue) {}))
	}},
}

// Cases of the wasi:keyvalue error variant. storeErrOther carries a message.
const (
	storeErrNoSuchStore = 0
	storeErrOther       = 2
)

// putStoreResult writes a result's discriminant and any error, whose payload offset is at. It reports whether err is
// nil.
func (c *Call) putStoreResult(p, at uint64, err error) bool {
	if err == nil {
		c.putUint8(p, 0)
		return true
	}
	c.putUint8(p, 1)
	c.putUint8(p+at, storeErrOther)
	putList(c, p+at+4, err.Error())
	return false
}

// putStoredValue writes a result that contains an optional value.
func (c *Call) putStoredValue(p uint64, v *storedValue, err error) {
	if !c.putStoreResult(p, 4, err) {
		return
	}
	c.putUint8(p+4, 0)
	if v != nil {
		c.putUint8(p+4, 1)
		putList(c, p+8, v.data)
	}
}

// readStringAt reads the string whose pointer and length are stored at p.
func (c *Call) readStringAt(p uint64) string { return c.readString(c.getUint32(p), c.getUint32(p+4)) }

// storedValue is a value and its ETag.
type storedValue struct {
	data []byte
	etag string
}

// storeError is an error response from the key-value store.
type storeError struct {
	status int
	text   string
}

func (r *storeError) Error() string { return r.text }

// hasStatus reports whether err is a storeError with the given HTTP status.
func hasStatus(err error, status int) bool {
	var r *storeError
	return errors.As(err, &r) && r.status == status
}

// keyRequest builds the HTTP request for an operation on a key.
func (b bucketName) keyRequest(method, key string, value []byte) (*http.Request, error) {
	if key == "" {
		return nil, errors.New("the key is empty")
	}
	r := b.listRequest("")
	r.Method, r.URL.Path = method, "/"+key
	if method == http.MethodPut {
		r.Header.Set("Content-Type", "application/octet-stream")
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(bytes.Clone(value))), int64(len(value))
	}
	return r, nil
}

// listRequest builds a request that lists keys starting at the cursor from.
func (b bucketName) listRequest(from string) *http.Request {
	u := &url.URL{Scheme: "http", Host: string(b) + ".state.internal", Path: "/"}
	if from != "" {
		u.RawQuery = url.Values{"from": {from}}.Encode()
	}
	return &http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}
}

// sendStoreRequest sends r unless err is set.
func (c *Call) sendStoreRequest(r *http.Request, err error) (*outbound.Sent, error) {
	if err == nil {
		err = c.config.Outbound.Count(int(r.ContentLength))
	}
	if err != nil {
		return nil, err
	}
	return c.sendRequest(c.ctx, r, nil)
}

// storeRoundTrip sends r and waits for the response. It returns nil if the key does not exist.
func (c *Call) storeRoundTrip(r *http.Request, err error) (*storedValue, error) {
	sent, err := c.sendStoreRequest(r, err)
	if err != nil {
		return nil, err
	}
	return c.awaitStoreResponse(sent)
}

// readStoreResponse waits for a response and its whole body.
func (c *Call) readStoreResponse(sent *outbound.Sent) (*http.Response, []byte, error) {
	c.waitUntilReady(func() pollEvent { return pollEvent{done: sent.Done} })
	resp, err := sent.Result()
	var body []byte
	c.Await(func() {
		if err == nil {
			body, err = io.ReadAll(resp.Body)
		}
		sent.Close()
	})
	if err == nil {
		err = c.config.Outbound.Count(len(body))
	}
	return resp, body, err
}

func (c *Call) awaitStoreResponse(sent *outbound.Sent) (*storedValue, error) {
	resp, body, err := c.readStoreResponse(sent)
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusNotFound:
		return nil, nil
	case resp.StatusCode/100 != 2:
		return nil, &storeError{resp.StatusCode, strings.TrimSpace(string(body))}
	}
	return &storedValue{body, resp.Header.Get("Etag")}, nil
}

// batchConcurrency is the number of concurrent requests in a batch.
const batchConcurrency = 8

// sendStoreBatch sends n requests and passes the responses to each in order. It stops at the first error.
func (c *Call) sendStoreBatch(n uint64, request func(i uint64) (*http.Request, error), each func(i uint64, v *storedValue)) error {
	var open []*outbound.Sent
	defer func() {
		if len(open) > 0 {
			c.Await(func() {
				for _, sent := range open {
					sent.Close()
				}
			})
		}
	}()
	for i, next := uint64(0), uint64(0); i < n; i++ {
		for ; next < min(n, i+batchConcurrency); next++ {
			sent, err := c.sendStoreRequest(request(next))
			if err != nil {
				return err
			}
			open = append(open, sent)
		}
		v, err := c.awaitStoreResponse(open[0])
		if err != nil {
			return err
		}
		open = open[1:]
		each(i, v)
	}
	return nil
}

// openBucket (name, result) opens a bucket. The local transport checks the name without contacting the bucket's
// primary.
func openBucket(c *Call, p []uint64) {
	label, result := cmp.Or(c.readString(p[0], p[1]), "default"), p[2]
	b := bucketName(cmp.Or(c.config.Stores.Buckets[label], label))

	err := perigee.CheckLabel(string(b))
	missing := err != nil
	if !missing {
		r := b.listRequest("")
		r.Method = http.MethodOptions
		_, err = c.storeRoundTrip(r, nil)
		missing = hasStatus(err, http.StatusBadRequest) || outbound.Code(err) == outbound.Denied
	}
	if missing {
		c.Log.Line(slog.LevelWarn, fmt.Appendf(nil, "there is no bucket %.80q: declare [state.NAME] in perigee.toml with that NAME or binding, or list it in key_value_stores in spin.toml", label))
		c.putResourceError(result, storeErrNoSuchStore)
		return
	}
	if c.putStoreResult(result, 4, err) {
		c.putUint32(result+4, c.addResource(b))
	}
}

// getKey (bucket, key, result) returns an optional value.
func getKey(c *Call, p []uint64) {
	v, err := c.storeRoundTrip(getResource[bucketName](c, p[0]).keyRequest(http.MethodGet, c.readString(p[1], p[2]), nil))
	c.putStoredValue(p[3], v, err)
}

// setKey (bucket, key, value, result) writes a value.
func setKey(c *Call, p []uint64) {
	_, err := c.storeRoundTrip(getResource[bucketName](c, p[0]).keyRequest(http.MethodPut, c.readString(p[1], p[2]), c.Read(c.mod, uint32(p[3]), uint32(p[4]))))
	c.putStoreResult(p[5], 4, err)
}

// deleteKey (bucket, key, result) also succeeds for a missing key.
func deleteKey(c *Call, p []uint64) {
	_, err := c.storeRoundTrip(getResource[bucketName](c, p[0]).keyRequest(http.MethodDelete, c.readString(p[1], p[2]), nil))
	c.putStoreResult(p[3], 4, err)
}

// keyExists (bucket, key, result) returns a bool.
func keyExists(c *Call, p []uint64) {
	v, err := c.storeRoundTrip(getResource[bucketName](c, p[0]).keyRequest(http.MethodHead, c.readString(p[1], p[2]), nil))
	if !c.putStoreResult(p[3], 4, err) {
		return
	}
	c.putUint8(p[3]+4, 0)
	if v != nil {
		c.putUint8(p[3]+4, 1)
	}
}

// increment (bucket, key, delta, result) returns the sum.
func increment(c *Call, p []uint64) {
	r, err := getResource[bucketName](c, p[0]).keyRequest(http.MethodPost, c.readString(p[1], p[2]), nil)
	if err == nil {
		r.URL.RawQuery = "add=" + strconv.FormatInt(int64(p[3]), 10)
	}
	v, err := c.storeRoundTrip(r, err)
	sum := int64(0)
	if err == nil {
		sum, err = strconv.ParseInt(string(v.data), 10, 64)
	}
	if c.putStoreResult(p[4], 8, err) {
		c.putUint64(p[4]+8, uint64(sum))
	}
}

// compareAndSwapOp is a pending compare-and-swap operation.
type compareAndSwapOp struct {
	bucket        bucketName
	key           string
	expectedValue *storedValue // the value that was read, or nil if the key did not exist
}

func (c *Call) newCAS(b bucketName, key string) (*compareAndSwapOp, error) {
	old, err := c.storeRoundTrip(b.keyRequest(http.MethodGet, key, nil))
	if old != nil {
		old.data = c.Keep(nil, old.data)
	}
	return &compareAndSwapOp{b, key, old}, err
}

// compareAndSwap (cas, value, result) writes a value if the key is unchanged. On a conflict, it returns a new cas for a
// retry.
func compareAndSwap(c *Call, p []uint64) {
	s, result := takeResource[*compareAndSwapOp](c, p[0]), p[3]
	r, err := s.bucket.keyRequest(http.MethodPut, s.key, c.Read(c.mod, uint32(p[1]), uint32(p[2])))
	switch {
	case err != nil:
	case s.expectedValue == nil:
		r.Header.Set("If-None-Match", "*")
	default:
		r.Header.Set("If-Match", s.expectedValue.etag)
	}
	if _, err = c.storeRoundTrip(r, err); hasStatus(err, http.StatusPreconditionFailed) {
		if s, err = c.newCAS(s.bucket, s.key); err == nil {
			c.putUint8(result, 1)
			c.putUint8(result+4, 1)
			c.putUint32(result+8, c.addResource(s))
			return
		}
	}
	c.putUint8(result+4, 0)
	c.putStoreResult(result, 8, err)
}

// getMany returns an implementation of get-many (bucket, keys, result). put writes one 20-byte element of the result.
func getMany(put func(c *Call, to uint64, key string, v *storedValue)) func(*Call, []uint64) {
	return func(c *Call, p []uint64) {
		b, keys, n, result := getResource[bucketName](c, p[0]), p[1], p[2], p[3]
		if n > math.MaxUint32/20 {
			c.Trap("get-many was called with %d keys, whose values cannot fit into memory", n)
		}
		at := c.allocate(20*int(n), 4)
		err := c.sendStoreBatch(n, func(i uint64) (*http.Request, error) {
			return b.keyRequest(http.MethodGet, c.readStringAt(keys+8*i), nil)
		}, func(i uint64, v *storedValue) { put(c, at+20*i, c.readStringAt(keys+8*i), v) })
		if c.putStoreResult(result, 4, err) {
			c.putUint32(result+4, at)
			c.putUint32(result+8, n)
		}
	}
}

// putOptionalPair writes option<tuple<string, list<u8>>>, as the upstream interface defines it.
func putOptionalPair(c *Call, to uint64, key string, v *storedValue) {
	c.putUint8(to, 0)
	if v != nil {
		c.putUint8(to, 1)
		putList(c, to+4, key)
		putList(c, to+12, v.data)
	}
}

// putPairWithOption writes tuple<string, option<list<u8>>>, as Spin defines it.
func putPairWithOption(c *Call, to uint64, key string, v *storedValue) {
	putList(c, to, key)
	c.putUint8(to+8, 0)
	if v != nil {
		c.putUint8(to+8, 1)
		putList(c, to+12, v.data)
	}
}
