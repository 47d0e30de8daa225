package kv

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

const batchURL = cartURL + "?batch"

func batchOf(operations ...string) string {
	return `{"operations":[` + strings.Join(operations, ",") + `]}`
}

func newBatchWorld(t *testing.T) *world {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1")
	w.changeFunction(func(fn *perigee.Function) {
		fn.Live.Manifest.State = map[string]perigee.Bucket{"cart": {}, "small": {Size: 1000}}
		fn.Live.Manifest.On = []perigee.Trigger{{Queue: "jobs"}}
	})
	return w
}

func TestBatchAppliesAllOperationsOrNone(t *testing.T) {
	w := newBatchWorld(t)
	etag, _ := json.Marshal(w.want("ams-1", "GET", key, "", 200, "one").Get("Etag"))
	order := []string{
		`{"op":"put","key":"a","base64":"dHdv","type":"text/x","ttl":"1h"}`,
		`{"op":"add","bucket":"small","key":"n","delta":9007199254740993}`,
		`{"op":"send","queue":"jobs","value":"ship","type":"text/plain","id":"order-1"}`,
		`{"op":"delete","key":"missing"}`,
		`{"op":"check","key":"a","etag":` + string(etag) + `}`, // sees the state before the put
		`{"op":"check","key":"missing","etag":null}`,
	}
	for failing, status := range map[string]int{
		`{"op":"check","key":"missing","etag":"*"}`:                                             412,
		`{"op":"check","key":"a","etag":"1-99"}`:                                                412,
		`{"op":"add","key":"a","delta":1}`:                                                      409,
		`{"op":"put","bucket":"small","key":"big","value":"` + strings.Repeat("x", 1000) + `"}`: 507,
	} {
		w.want("ams-1", "POST", batchURL, batchOf(append(order, failing)...), status, "")
		w.want("ams-1", "GET", key, "", 200, "one")
		w.want("ams-1", "GET", "small.state.internal/n", "", 404, "")
		if counts := must(w.node["ams-1"].CountMessages(t.Context(), function)); len(counts) > 0 {
			t.Errorf("a failed batch sent messages: %v", counts)
		}
	}
	w.want("ams-1", "POST", batchURL, batchOf(order...), 200, `{"results":[{"etag":"\"1-2\""},{"etag":"\"1-1\"","value":"9007199254740993"},{"id":"order-1"},{},{},{}]}`)
	if h := w.want("par-1", "GET", key, "", 200, "two"); !strings.HasPrefix(h.Get("Content-Type"), "text/x; perigee-expires=") {
		t.Errorf("Content-Type %q", h.Get("Content-Type"))
	}
	w.want("ams-1", "POST", batchURL, batchOf(order[2]), 200, "order-1") // a duplicate
	list, _, _, err := w.node["par-1"].Since(t.Context(), function, "jobs/", 1)
	if err != nil || len(list) != 1 || string(must(queueformat.Decode(list[0].Value)).Body) != "ship" {
		t.Errorf("messages: %v, %v", list, err)
	}
}

func TestInvalidBatchIsRejected(t *testing.T) {
	w := newBatchWorld(t)
	for body, text := range map[string]string{
		``:               "invalid batch",
		`{"ops":[]}`:     "unknown field",
		batchOf() + "{}": "more data",
		batchOf(`{"op":"send","queue":"jobs","value":"{}","type":"application/cloudevents+json"}`): "structured CloudEvents",
		batchOf(`{"op":"set"}`):                                        "unknown op",
		batchOf(`{"op":"put"}`):                                        "either value or base64",
		batchOf(`{"op":"delete"}`):                                     "needs a key",
		batchOf(`{"op":"put","key":"a","value":"` + "\xff" + `"}`):     "not UTF-8",
		batchOf(`{"op":"put","key":"a","value":1}`):                    "operation 1 is invalid",
		batchOf(`{"op":"put","key":"a","value":"","etag":"1-1"}`):      `no field "etag"`,
		batchOf(`{"op":"put","key":"a","value":"","ttl":"never"}`):     "invalid ttl",
		batchOf(`{"op":"check","key":"a"}`):                            "check operation needs the field etag",
		batchOf(`{"op":"add","key":"a","delta":1.5}`):                  "64-bit integer",
		batchOf(`{"op":"delete","key":"a","bucket":"_queue"}`):         "has no bucket",
		batchOf(`{"op":"send","queue":"other","value":""}`):            "has no queue",
		batchOf(`{"op":"send","queue":"jobs","value":"","delay":"x"}`): "invalid delay",
	} {
		w.want("ams-1", "POST", batchURL, body, 400, text)
	}
	many := strings.Split(strings.Repeat(`{"op":"add","key":"n","delta":1} `, maxBatchOperations+1), " ")
	w.want("ams-1", "POST", batchURL, batchOf(many[:maxBatchOperations+1]...), 413, "limit is 1000")
	w.want("ams-1", "POST", batchURL, "\uFEFF"+batchOf(many[:maxBatchOperations]...)+"\r\n", 200, `"value":"1000"`)
	w.want("ams-1", "POST", batchURL, batchOf(), 200, `{"results":[]}`)
}

// Concurrent transfers keep the total, and a dump taken meanwhile has the total too.
func TestConcurrentBatchesAreAtomic(t *testing.T) {
	w := newBatchWorld(t)
	var all sync.WaitGroup
	for _, from := range []perigee.NodeID{"fra-1", "ams-1", "par-1"} {
		all.Go(func() {
			for range 50 {
				w.want(from, "POST", batchURL, batchOf(`{"op":"add","key":"n","delta":1}`, `{"op":"add","bucket":"small","key":"n","delta":-1}`), 200, "")
			}
		})
	}
	w.until("the first transfer", func() bool { status, _, _ := w.ask("fra-1", "GET", cartURL+"n", ""); return status == 200 })
	again := newWorld(t, map[string]perigee.Bucket{"cart": {}, "small": {}}, "mad-1")
	restorer := must(OpenRestorer(again.node["mad-1"].cfg.Dir))
	w.must(w.node["ams-1"].Dump(t.Context(), function, func(part []byte) error { return restorer.Add(function, part) }))
	restorer.Close()
	all.Wait()
	w.want("fra-1", "GET", "small.state.internal/n", "", 200, "-150")
	again.run()
	again.until("a primary", func() bool { return again.primaryClaim() != nil })
	_, n, _ := again.ask("mad-1", "GET", cartURL+"n", "")
	if _, other, _ := again.ask("mad-1", "GET", "small.state.internal/n", ""); other != fmt.Sprint("-", n) {
		t.Errorf("the dump has %s and %s", n, other)
	}
}

func FuzzParseBatch(f *testing.F) {
	f.Add([]byte(batchOf(`{"op":"put","key":"a","value":"x","ttl":60}`, `{"op":"check","key":"a","etag":null}`)))
	f.Fuzz(func(t *testing.T, body []byte) {
		operations, err := parseBatch(body)
		for _, o := range operations {
			if err != nil || fieldsByBatchOp[o.Op] == nil {
				t.Errorf("accepted %+v, %v", o, err)
			}
		}
	})
}

func TestRenamedBucketKeepsItsData(t *testing.T) {
	w := newBatchWorld(t)
	declare := func(name, storedAs string) {
		w.changeFunction(func(fn *perigee.Function) {
			fn.Live.Manifest.State = map[string]perigee.Bucket{name: {StoredAs: storedAs}}
		})
	}
	declare("basket", "cart")
	w.want("ams-1", "GET", "basket.state.internal/a", "", 200, "one")
	w.want("ams-1", "POST", "basket.state.internal/?batch", batchOf(`{"op":"put","key":"a","value":"two"}`, `{"op":"put","bucket":"basket","key":"b","value":"new"}`), 200, "")
	declare("cart", "")
	w.want("ams-1", "GET", key, "", 200, "two")
	w.want("ams-1", "GET", "cart.state.internal/b", "", 200, "new")
}
