package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// handlerOf returns a node's handler, as called by a peer named syd-1.
func handlerOf(n *testNode) *gossipHandler { return n.Handler().(*gossipHandler) }

// caller responds to a sync request in place of a peer.
type caller func(ask Message) (Message, error)

// direct calls a handler without a network.
func direct(h *gossipHandler) caller {
	return func(ask Message) (Message, error) {
		body, err := encodeMessage(ask)
		if err != nil {
			return nil, err
		}
		reply, err := h.handleRequest(context.Background(), "syd-1", requestPath(ask), body)
		if err != nil {
			return nil, err
		}
		tell := newResponse(requestPath(ask))
		return tell, decodeMessage(reply, tell)
	}
}

// compare runs one sync round with a peer. Pushes to other nodes are dropped.
func (g *Gossip) compare(call caller) (differed bool, peer perigee.NodeID, err error) {
	ended := false
	g.core.effects = Effects{}
	g.core.startSync(time.Now(), Peer{ID: "peer"}, func(_ time.Time, p perigee.NodeID, d bool, e error) {
		ended, differed, peer, err = true, d, p, e
	})
	for todo := []Effects{g.core.effects}; len(todo) > 0; todo = todo[1:] {
		out := todo[0]
		for _, c := range out.Calls {
			tell, err := call(c.Message)
			if err != nil {
				todo = append(todo, g.stepCore(Failed{c.Number, err}))
			} else {
				todo = append(todo, g.stepCore(Answered{c.Number, tell}))
			}
		}
		todo = append(todo, g.diskWriter.store(out.Store, g.stepCore)...)
	}
	if !ended {
		err = errors.New("the comparison does not end")
	}
	return differed, peer, err
}

// take delivers records to a node as a peer would. It returns the records that the node now has, and how many were new.
func (g *Gossip) take(raws [][]byte) (held []perigee.Digest, fresh int, err error) {
	before := len(g.core.records.byID)
	for chunk := range slices.Chunk(raws, maxItemsPerMessage) {
		clear(g.core.rateLimiters)
		reply, err := stepAndWait(context.Background(), g, g.replyChans, func(number uint64) Event {
			return Asked{"syd-1", number, &pushRequest{Version: wireVersion, Records: chunk}}
		})
		if err := errors.Join(err, reply.Err); err != nil {
			return held, 0, err
		}
		ids, _ := splitDigests(reply.Message.(*pushResponse).StoredIDs)
		held = append(held, ids...)
	}
	return held, len(g.core.records.byID) - before, nil
}

// takeRow delivers a node status to a node.
func (g *Gossip) takeRow(raw []byte, now time.Time) (id perigee.NodeID, kept bool, err error) {
	var echo perigee.Row
	id, kept, err = g.core.statuses.receive(raw, now, &echo)
	if echo.Node != "" {
		g.localStatus.raiseIncarnation(&echo, now)
	}
	return id, kept, err
}

// signOwn signs a node's own status and adds it to its table.
func (n *testNode) signOwn() {
	now := time.Now()
	raw, row, _, err := n.localStatus.sign(now)
	if err != nil {
		panic(err)
	}
	n.core.statuses.byNode[n.self] = localVerifiedStatus(raw, row, n.conf.Identity, now)
}

func TestSyncMakesTwoNodesEqual(t *testing.T) {
	w := newWorld(t)
	a, b := w.node("fra-1", "fra"), w.node("syd-1", "syd")
	raws := busy(w)
	var big [][]byte // more records than fit into one message
	for i := range 40 {
		m := manifest(fmt.Sprintf("big%d", i))
		m.Env = map[string]string{"X": strings.Repeat("x", 200<<10)}
		rev, _ := w.deploy("operator", m)
		big = append(big, rev)
	}
	if _, _, err := a.take(slices.Concat(raws[:len(raws)/2], big)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := b.take(raws[len(raws)/2:]); err != nil {
		t.Fatal(err)
	}
	a.signOwn()
	a.takeRow(w.row(perigee.NodeClaims{ID: "ams-1", Region: "ams"}, "ams-1", func(*perigee.Row) {}), time.Now())
	b.takeRow(w.row(perigee.NodeClaims{ID: "wdc-1", Region: "wdc"}, "wdc-1", func(*perigee.Row) {}), time.Now())

	// Sync twice, because b can pass on a deferred record only after its author has arrived.
	for range 2 {
		differed, peer, err := b.compare(direct(handlerOf(a)))
		if err != nil || !differed || peer != "fra-1" {
			t.Fatalf("compare: %v, %q, %v", differed, peer, err)
		}
	}
	if a.core.Root() != b.core.Root() || len(a.core.records.byID) < len(big)+20 {
		t.Errorf("a has %d records, b %d", len(a.core.records.byID), len(b.core.records.byID))
	}
	if differed, _, err := b.compare(direct(handlerOf(a))); err != nil || differed {
		t.Errorf("a comparison of equals: %v, %v, want no difference", differed, err)
	}
	for n, ids := range map[*testNode][]perigee.NodeID{a: {"wdc-1", "ams-1"}, b: {"fra-1", "wdc-1", "ams-1"}} {
		for _, id := range ids {
			if n.core.statuses.byNode[id] == nil {
				t.Errorf("%s has no row of %s", n.self, id)
			}
		}
	}
}

// The bucket has more IDs than fit into one message, as the bucket of authority records does after tens of thousands of
// logins. Exactly the differing records must be found.
func TestSyncFindsDifferingRecordsWhenIDsDoNotFitInOneMessage(t *testing.T) {
	w := newWorld(t)
	a, b := w.node("fra-1", "fra").core, w.node("syd-1", "syd").core
	var ids []perigee.Digest
	for i := range maxIDsPerResponse + 1000 {
		id := perigee.Digest{byte(i >> 16), byte(i >> 8), byte(i)}
		ids = append(ids, id)
		b.records.byID[id] = &recordEntry{}
	}
	missing, extra := ids[maxIDsPerResponse+500], ids[maxIDsPerResponse+700]
	delete(b.records.byID, missing)
	is := func(not perigee.Digest) []perigee.Digest {
		return slices.DeleteFunc(slices.Clone(ids), func(id perigee.Digest) bool { return id == not })
	}
	a.records.merkle.ids[0], b.records.merkle.ids[0] = is(extra), is(missing)

	var lack, more []perigee.Digest
	rounds := 0
	for after := []byte(nil); rounds == 0 || after != nil; rounds++ {
		theirs, _ := splitDigests(a.recordIDsInBuckets([]byte{0}, after)[0])
		l, m, last := b.diffBucket(0, after, theirs)
		lack, more, after = append(lack, l...), append(more, m...), last
	}
	if rounds != 2 || !slices.Equal(lack, []perigee.Digest{missing}) || !slices.Equal(more, []perigee.Digest{extra}) {
		t.Errorf("after %d rounds %d are missing, %d extra", rounds, len(lack), len(more))
	}
}

// Each sync round must end after a bounded number of messages.
func TestSyncWithLyingPeerEndsAndChangesNoRecords(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, slices.Concat(w.person("dep", record.TokenDeploy, record.Scope{}))...)
	stranger, _ := w.deploy("mallory", manifest("evil"))
	otherRoot := bytes.Repeat([]byte{5}, merkleBucketCount*32)
	lie := syncResponse{Version: wireVersion, Node: "evil", BucketDigests: otherRoot}
	var many []perigee.Digest
	for i := range 3000 {
		many = append(many, perigee.Digest{byte(i), byte(i >> 8), 7})
	}
	full := func(ask *listIDsRequest, list []byte) *listIDsResponse {
		tell := &listIDsResponse{}
		for range ask.Buckets {
			tell.IDs = append(tell.IDs, nil)
		}
		tell.IDs[0] = list
		return tell
	}
	tests := []struct {
		name   string
		answer func(path string, ask Message) (any, error)
		most   int // maximum number of messages
		fails  bool
	}{
		{"gives nothing", func(path string, ask Message) (any, error) {
			switch path {
			case pathSync:
				return &lie, nil
			case pathListRecordIDs:
				return full(ask.(*listIDsRequest), concatDigests(many)), nil
			}
			return &getRecordsResponse{}, nil
		}, 3, true},
		{"gives other records than asked for", func(path string, ask Message) (any, error) {
			switch path {
			case pathSync:
				return &lie, nil
			case pathListRecordIDs:
				return full(ask.(*listIDsRequest), concatDigests(many)), nil
			}
			return &getRecordsResponse{Records: [][]byte{stranger, []byte("x"), w.genesis}}, nil
		}, 3, true},
		{"gives what nobody may write", func(path string, ask Message) (any, error) {
			switch path {
			case pathSync:
				return &lie, nil
			case pathListRecordIDs:
				return full(ask.(*listIDsRequest), concatDigests([]perigee.Digest{record.ID(stranger), record.ID([]byte("junk"))})), nil
			}
			return &getRecordsResponse{Records: [][]byte{stranger, []byte("junk")}}, nil
		}, 4, false},
		{"no buckets", func(path string, ask Message) (any, error) {
			if path == pathSync {
				return &lie, nil
			}
			return &listIDsResponse{}, nil
		}, 2, true},
		{"too many buckets", func(path string, ask Message) (any, error) {
			if path == pathSync {
				return &lie, nil
			}
			return &listIDsResponse{IDs: make([][]byte, merkleBucketCount+1)}, nil
		}, 2, true},
		{"more buckets than asked for", func(path string, ask Message) (any, error) {
			if path == pathSync {
				return &syncResponse{Version: wireVersion, BucketDigests: append(bytes.Repeat([]byte{5}, 32), n.core.records.merkle.concatBucketDigests()[32:]...)}, nil
			}
			return &listIDsResponse{IDs: make([][]byte, 2)}, nil
		}, 2, true},
		{"odd identities", func(path string, ask Message) (any, error) {
			if path == pathSync {
				return &lie, nil
			}
			return full(ask.(*listIDsRequest), make([]byte, 33)), nil
		}, 2, true},
		{"too many identities", func(path string, ask Message) (any, error) {
			if path == pathSync {
				return &lie, nil
			}
			return full(ask.(*listIDsRequest), make([]byte, 32*(maxIDsPerResponse+1))), nil
		}, 2, true},
		{"short digests", func(path string, ask Message) (any, error) {
			return &syncResponse{Version: wireVersion, BucketDigests: otherRoot[1:]}, nil
		}, 1, true},
		{"another version", func(path string, ask Message) (any, error) { return &syncResponse{Version: 9}, nil }, 1, true},
		{"has newer rows of everybody, and gives none", func(path string, ask Message) (any, error) {
			marks := make([]statusVersion, maxNodes)
			for i := range marks {
				marks[i] = statusVersion{Node: perigee.NodeID(fmt.Sprint("n-", i)), Incarnation: 1 << 60}
			}
			if path == pathStatuses {
				if got := len(ask.(*statusRequest).Nodes); got > maxItemsPerMessage {
					t.Errorf("asks for %d rows", got)
				}
				return &statusResponse{}, nil
			}
			return &syncResponse{Version: wireVersion, StatusVersions: marks, MerkleRoot: n.core.Root()}, nil
		}, 2, false},
		{"more marks than nodes", func(path string, ask Message) (any, error) {
			return &syncResponse{Version: wireVersion, StatusVersions: make([]statusVersion, maxNodes+1)}, nil
		}, 1, true},
		{"more rows than asked for", func(path string, ask Message) (any, error) {
			if path == pathStatuses {
				return &statusResponse{Statuses: make([][]byte, maxItemsPerMessage+1)}, nil
			}
			return &syncResponse{Version: wireVersion, StatusVersions: []statusVersion{{Node: "new-1"}}, MerkleRoot: n.core.Root()}, nil
		}, 2, true},
		{"gives up", func(path string, ask Message) (any, error) { return nil, errors.New("refused") }, 1, true},
	}
	n.signOwn()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			before, calls := n.core.Root(), 0
			_, _, err := n.compare(func(ask Message) (Message, error) {
				calls++
				path := requestPath(ask)
				if path == pathPush {
					return &pushResponse{}, nil // records that this node has and the peer pretends to lack
				}
				answer, err := tt.answer(path, ask)
				if err != nil {
					return nil, err
				}
				b, err := record.Marshal(answer)
				w.must(err)
				tell := newResponse(path)
				return tell, decodeMessage(b, tell)
			})
			if (err != nil) != tt.fails {
				t.Errorf("compare: %v, want an error: %v", err, tt.fails)
			}
			if calls > tt.most {
				t.Errorf("%d messages, want at most %d", calls, tt.most)
			}
			if n.core.Root() != before {
				t.Error("the state changed")
			}
		})
	}
	t.Run("what was refused is not fetched again", func(t *testing.T) {
		missing, _, _ := n.core.diffBucket(3, nil, []perigee.Digest{record.ID(stranger), record.ID([]byte("junk")), {1}})
		if len(missing) != 1 {
			t.Errorf("%d are missing, want only the one never seen", len(missing))
		}
	})
}

func TestSyncHandlerRejectsInvalidAndExcessiveRequests(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra", func(c *Config) { c.MaxState = 4 * perigee.KiB })
	n.submit(t, w.sign("operator", nil, &record.Revoke{Node: "gone-1"}))
	rev, ptr := w.deploy("operator", manifest("hello"))
	good, err := encodeMessage(&pushRequest{Version: wireVersion, Records: [][]byte{rev, ptr}})
	w.must(err)
	m := manifest("huge")
	m.Env = map[string]string{"X": strings.Repeat("x", 5<<10)}
	huge, _ := w.deploy("operator", m)
	full, err := encodeMessage(&pushRequest{Version: wireVersion, Records: [][]byte{huge}})
	w.must(err)
	tests := []struct {
		name   string
		method string
		peer   perigee.NodeID
		path   string
		body   []byte
		status int
	}{
		{"good", "POST", "syd-1", pathPush, good, 200},
		{"nobody", "POST", "", pathPush, good, 403},
		{"revoked", "POST", "gone-1", pathPush, good, 403},
		{"GET", "GET", "syd-1", pathSync, nil, 405},
		{"unknown path", "POST", "syd-1", "/gossip/secret", nil, 404},
		{"garbage", "POST", "syd-1", pathSync, []byte("garbage"), 400},
		{"empty", "POST", "syd-1", pathGetRecords, nil, 400},
		{"too large", "POST", "syd-1", pathPush, make([]byte, maxMessageBytes+1), 400},
		{"state full", "POST", "syd-1", pathPush, full, 507},
	}
	h := n.Handler()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := httptest.NewRequest(tt.method, tt.path, bytes.NewReader(tt.body))
			if tt.peer != "" {
				r = r.WithContext(context.WithValue(r.Context(), peerKey{}, perigee.NodeClaims{ID: tt.peer}))
			}
			rec := httptest.NewRecorder()
			h.ServeHTTP(rec, r)
			if rec.Code != tt.status {
				t.Fatalf("status %d, want %d: %s", rec.Code, tt.status, rec.Body)
			}
			if tt.status != http.StatusOK {
				return
			}
			var tell pushResponse
			if err := decodeMessage(rec.Body.Bytes(), &tell); err != nil || len(tell.StoredIDs) != 64 {
				t.Errorf("answer %+v, %v, want two records held", tell, err)
			}
		})
	}
	t.Run("too many at once", func(t *testing.T) {
		busy := handlerOf(n)
		for range maxConcurrentRequests {
			busy.requestSlots <- struct{}{}
		}
		r := httptest.NewRequest("POST", pathSync, nil)
		r = r.WithContext(context.WithValue(r.Context(), peerKey{}, perigee.NodeClaims{ID: "syd-1"}))
		rec := httptest.NewRecorder()
		busy.ServeHTTP(rec, r)
		if rec.Code != http.StatusServiceUnavailable {
			t.Errorf("status %d, want 503", rec.Code)
		}
	})
	t.Run("too fast", func(t *testing.T) {
		push := func(peer perigee.NodeID, ask *pushRequest) bool {
			t.Helper()
			reply, err := askCore(n.Gossip, peer, ask)
			w.must(err)
			return len(reply.(*pushResponse).StoredIDs) > 0
		}
		most := &pushRequest{Version: wireVersion, Records: slices.Repeat([][]byte{rev}, maxItemsPerMessage)}
		answered := 0
		for range 20 {
			if push("ams-1", most) {
				answered++
			}
		}
		if answered < signatureCheckBurst/maxItemsPerMessage || answered > signatureCheckBurst/maxItemsPerMessage+2 {
			t.Errorf("%d messages of %d records are looked at, want about %d", answered, maxItemsPerMessage, signatureCheckBurst/maxItemsPerMessage)
		}
		if !push("wdc-1", &pushRequest{Version: wireVersion, Records: [][]byte{rev}}) {
			t.Error("one peer's haste slows another down")
		}
	})
}

func askCore(g *Gossip, peer perigee.NodeID, m Message) (Message, error) {
	reply, err := stepAndWait(context.Background(), g, g.replyChans, func(number uint64) Event { return Asked{peer, number, m} })
	return reply.Message, errors.Join(err, reply.Err)
}

// TestLargestSyncResponsesFitSizeLimit builds the largest responses that a node can send, and checks that they can be
// decoded.
func TestLargestSyncResponsesFitSizeLimit(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	for i := range 40 {
		id := perigee.NodeID(fmt.Sprintf("n-%d", i))
		n.core.statuses.byNode[id] = &verifiedStatus{raw: make([]byte, maxStatusBytes), status: perigee.Row{Node: id, Seq: 1}}
	}
	var entries []*recordEntry
	for i := range 3000 {
		raw := append(fmt.Append(nil, i, " "), make([]byte, 5000)...)
		entries = append(entries, &recordEntry{id: record.ID(raw), raw: raw, rec: &record.Record{Kind: record.KindRegion}, body: &record.Region{}})
	}
	n.core.records.add(entries...)
	h := handlerOf(n)
	var nodes []perigee.NodeID
	for id := range n.core.statuses.byNode {
		nodes = append(nodes, id)
	}
	m, err := askCore(n.Gossip, "syd-1", &statusRequest{Version: wireVersion, Nodes: nodes})
	w.must(err)
	tell := m.(*statusResponse)
	if b, err := encodeMessage(tell); err != nil || decodeMessage(b, &statusResponse{}) != nil || len(tell.Statuses) == 0 || len(tell.Statuses) == 40 {
		t.Errorf("an answer of %d bytes with %d rows: %v", len(b), len(tell.Statuses), err)
	}
	for i := range maxNodes + 10 {
		id := perigee.NodeID(fmt.Sprintf("a-node-with-a-name-that-is-as-long-as-labels-may-be-%011d", i))
		n.core.statuses.byNode[id] = &verifiedStatus{status: perigee.Row{Node: id, Incarnation: 1 << 60, Seq: leavingSequenceNumber}}
	}
	m, err = askCore(n.Gossip, "syd-1", &syncRequest{Version: wireVersion})
	w.must(err)
	if b, err := encodeMessage(m); err != nil || decodeMessage(b, &syncResponse{}) != nil || len(b) > maxBatchBytes {
		t.Errorf("a sync answer of %d bytes: %v", len(b), err)
	}
	var all []byte
	for b := range merkleBucketCount {
		all = append(all, byte(b))
	}
	ids := &listIDsResponse{IDs: h.core.recordIDsInBuckets(all, nil)}
	if b, err := encodeMessage(ids); err != nil || decodeMessage(b, &listIDsResponse{}) != nil || len(ids.IDs) != merkleBucketCount {
		t.Errorf("an ids answer of %d bytes for %d buckets: %v", len(b), len(ids.IDs), err)
	}
	var want []perigee.Digest
	for _, e := range entries {
		want = append(want, e.id)
	}
	got := &getRecordsResponse{Records: h.core.encodedRecords(want)}
	if b, err := encodeMessage(got); err != nil || decodeMessage(b, &getRecordsResponse{}) != nil || len(got.Records) < 800 {
		t.Errorf("a get answer of %d bytes with %d records: %v", len(b), len(got.Records), err)
	}
	if got := h.core.encodedRecords([]perigee.Digest{{9, 9, 9}}); len(got) != 0 {
		t.Error("an unknown record is given")
	}
}

// FuzzAnswer feeds bytes to the handler of each message.
func FuzzAnswer(f *testing.F) {
	w := newWorld(&testing.T{})
	rev, ptr := w.deploy("operator", manifest("hello"))
	for path, m := range map[string]Message{
		pathSync:          &syncRequest{Version: wireVersion},
		pathStatuses:      &statusRequest{Version: wireVersion, Nodes: []perigee.NodeID{"a"}},
		pathListRecordIDs: &listIDsRequest{Version: wireVersion, Buckets: []byte{0, 1, 255}},
		pathGetRecords:    &getRecordsRequest{Version: wireVersion, IDs: make([]byte, 64)},
		pathPush:          &pushRequest{Version: wireVersion, Records: [][]byte{rev, ptr}, Statuses: [][]byte{{1}}, Reach: ReachAll},
	} {
		b, err := encodeMessage(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(path, b)
	}
	f.Fuzz(func(t *testing.T, path string, body []byte) {
		w := *w
		w.t = t
		w.net = newNetwork()
		n := w.node("fra-1", "fra")
		reply, err := handlerOf(n).handleRequest(t.Context(), "syd-1", path, body)
		if err == nil && len(reply) > maxMessageBytes {
			t.Errorf("an answer of %d bytes", len(reply))
		}
		for name := range n.View().Desired.Functions {
			if name != "hello" {
				t.Errorf("function %s appeared, which nobody signed", name)
			}
		}
	})
}

// FuzzReply feeds bytes to a node as a peer's responses.
func FuzzReply(f *testing.F) {
	w := newWorld(&testing.T{})
	rev, ptr := w.deploy("operator", manifest("hello"))
	add := func(tell syncResponse, ids listIDsResponse, get getRecordsResponse) {
		a, errA := encodeMessage(&tell)
		b, errB := encodeMessage(&ids)
		c, errC := encodeMessage(&get)
		if err := errors.Join(errA, errB, errC); err != nil {
			f.Fatal(err)
		}
		f.Add(a, b, c)
	}
	ids := listIDsResponse{IDs: make([][]byte, merkleBucketCount)}
	ids.IDs[7] = concatDigests([]perigee.Digest{record.ID(rev), record.ID(ptr)})
	add(syncResponse{Version: wireVersion, Node: "syd-1", Now: 1, StatusVersions: []statusVersion{{Node: "a", Incarnation: 1, Seq: 2}}}, ids, getRecordsResponse{Records: [][]byte{rev, ptr}})
	f.Fuzz(func(t *testing.T, sync, ids, get []byte) {
		w := *w
		w.t = t
		w.net = newNetwork()
		n := w.node("fra-1", "fra")
		calls := 0
		_, _, err := n.compare(func(ask Message) (Message, error) {
			if calls++; calls > 2000 {
				return nil, errors.New("enough")
			}
			if _, err := encodeMessage(ask); err != nil {
				t.Errorf("asks what can't be encoded: %v", err)
			}
			path := requestPath(ask)
			tell := newResponse(path)
			err := decodeMessage(map[string][]byte{pathSync: sync, pathStatuses: get, pathListRecordIDs: ids, pathGetRecords: get, pathPush: {0xa0}}[path], tell)
			if s, ok := tell.(*syncResponse); ok && len(s.BucketDigests) == 0 {
				s.BucketDigests = make([]byte, merkleBucketCount*32) // all buckets differ; taking the digests from the input would only slow the fuzzer down
			}
			return tell, err
		})
		if calls > 2000 || (err != nil && strings.Contains(err.Error(), "does not end")) {
			t.Fatal("the comparison does not end")
		}
	})
}

// FuzzParse feeds validly signed records with arbitrary payloads to the parser. No accepted record may break the fold.
func FuzzParse(f *testing.F) {
	w := newWorld(&testing.T{})
	for _, raw := range busy(w) {
		rec, err := record.Decode(raw)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(string(rec.Kind), rec.Payload)
	}
	f.Fuzz(func(t *testing.T, kind string, payload []byte) {
		w := *w
		w.t = t
		rec := &record.Record{Version: record.Version, Cluster: w.cluster, Epoch: 1, Kind: record.Kind(kind), HLC: w.hlc + 1,
			Key: keyID("operator"), Parents: []perigee.Digest{}, Payload: payload, Signature: make([]byte, 64)}
		raw, err := record.Marshal(rec)
		if err != nil {
			return
		}
		e, err := w.parser().parseUnverified(raw)
		if err != nil {
			if RuleOf(err) == "" {
				t.Errorf("refused without a rule: %v", err)
			}
			return
		}
		e.authorKey = pub("operator")
		s, folded := w.fold(busy(&w)...)
		s.add(e)
		auth := newAuthState(folded.auth.genesis, s.authRecords, nil)
		_ = describe(reduceRecords(s, auth, nil, nil).desired)
	})
}
