package gossip

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"sort"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

const (
	syncInterval = time.Second
	callTimeout  = 10 * time.Second       // timeout for each request of a sync
	askTimeout   = 2 * time.Second        // timeout for the first request, since the peer may be down
	syncTimeout  = time.Minute            // timeout for a whole sync; a new node may need several
	storageRetry = 10 * time.Second       // delay after a storage error
	forgetEvery  = 10 * time.Second       // lifetime of the obsolete ID cache; nodes with partial histories can disagree
	pendingEvery = 200 * time.Millisecond // interval between checks of pending records

	nearChance    = 0.8  // probability of syncing with a peer in the same region
	suspectChance = 0.25 // probability of also syncing with a suspect
	// A node syncs with only a few peers so that it can reuse connections; a new connection costs more than a minute of
	// messages. The peers rotate hourly.
	partnersNear = 4
	partnersFar  = 2
	partnersTurn = time.Hour
)

// scheduleSync sets the time of the next anti-entropy sync, with jitter.
func (c *Core) scheduleSync(now time.Time) {
	c.nextSync = now.Add(syncInterval*4/5 + time.Duration(c.rng.Int64N(int64(syncInterval*2/5))))
}

// sync starts a round of anti-entropy.
func (c *Core) sync(now time.Time) {
	c.clock.expireOffsets(now)
	c.negotiateGCRules(now)
	if !now.Before(c.forget) {
		clear(c.obsolete)
		c.forget = now.Add(forgetEvery)
	}
	// Occasionally probe a suspect, which may be healthy. The round does not wait for the result.
	suspects := slices.DeleteFunc(slices.Clone(c.peers), func(p Peer) bool { return !p.Suspect })
	if len(suspects) > 0 && c.rng.Float64() < suspectChance {
		c.startSync(now, suspects[c.rng.IntN(len(suspects))], c.countSync)
	}
	to, ok := c.pickSyncPeer(now)
	if !ok {
		c.scheduleSync(now)
		return
	}
	c.syncing = true
	c.startSync(now, to, func(now time.Time, peer perigee.NodeID, differed bool, err error) {
		c.syncing = false
		c.scheduleSync(now)
		if RuleOf(err) == RuleStorage { // back off, since fetched records cannot be stored
			c.nextSync = now.Add(storageRetry)
		}
		c.countSync(now, peer, differed, err)
	})
}

// countSync records the result of a sync for metrics and logging.
func (c *Core) countSync(_ time.Time, _ perigee.NodeID, differed bool, err error) {
	switch {
	case err != nil:
		c.out.Counts.SyncFailed++
		c.out.Refused = append(c.out.Refused, err)
	case differed:
		c.out.Counts.Repaired++
	default:
		c.out.Counts.Equal++
	}
}

// pickSyncPeer chooses the peer for the next sync.
func (c *Core) pickSyncPeer(now time.Time) (Peer, bool) {
	var near, far []Peer
	for _, p := range c.peers {
		if p.Region == c.region && p.ID != "" {
			near = append(near, p)
		} else {
			far = append(far, p)
		}
	}
	list := far
	if len(far) == 0 || len(near) > 0 && c.rng.Float64() < nearChance {
		list = c.hourlyPartners(near, partnersNear, now)
	} else {
		list = c.hourlyPartners(far, partnersFar, now)
	}
	if len(list) == 0 {
		return Peer{}, false
	}
	return list[c.rng.IntN(len(list))], true
}

// hourlyPartners returns this hour's n sync partners from list, preferring peers that are not suspect.
func (c *Core) hourlyPartners(list []Peer, n int, now time.Time) []Peer {
	if len(list) <= n {
		return list
	}
	weight := func(p Peer) uint64 {
		h := fnv.New64a()
		fmt.Fprint(h, c.self, "/", p.ID, p.Addr, "/", now.Unix()/int64(partnersTurn/time.Second))
		return h.Sum64()
	}
	weights := make(map[Peer]uint64, len(list))
	for _, p := range list {
		weights[p] = weight(p)
	}
	slices.SortFunc(list, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(btoi(a.Suspect), btoi(b.Suspect)), cmp.Compare(weights[a], weights[b]), cmp.Compare(a.ID, b.ID))
	})
	return list[:n]
}

// syncSession is one anti-entropy exchange. It compares Merkle trees with a peer, fetches the records missing locally
// and sends those that the peer is missing.
type syncSession struct {
	*Core
	to             Peer
	began          time.Time
	node           perigee.NodeID // the responding node
	todo           []byte         // buckets that differ
	after          []byte         // last record ID compared in the first bucket of todo
	missing, extra []perigee.Digest
	then           func(now time.Time, peer perigee.NodeID, differed bool, err error)
}

func (c *Core) startSync(now time.Time, to Peer, then func(time.Time, perigee.NodeID, bool, error)) {
	s := &syncSession{Core: c, to: to, began: now, then: then}
	c.call(to, &syncRequest{Version: wireVersion, Root: c.Root(), Rows: c.rows.versionDigest()}, askTimeout, s.handleSummary)
}

func (s *syncSession) finish(now time.Time, differed bool, err error) {
	s.then(now, s.node, differed, err)
}

// handleSummary processes the peer's first response. Node statuses are exchanged before records, because they establish
// the peers' identities.
func (s *syncSession) handleSummary(now time.Time, m Message, err error) {
	if err != nil {
		s.finish(now, false, err)
		return
	}
	tell := m.(*syncResponse)
	s.node = tell.Node
	s.clock.sampleOffset(tell.Node, time.UnixMilli(tell.Now), s.began, now)
	if len(tell.Sums) > 0 && tell.Root != s.Root() {
		theirs, _ := unpackDigests(tell.Sums)
		s.todo = s.differingBuckets(theirs)
	}
	rows := &statusRequest{Version: wireVersion}
	if tell.Marks != nil {
		rows.Nodes, rows.Rows = s.rows.neededFrom(tell.Marks, now), s.rows.neededBy(tell.Marks, s.to.Region, now)
	}
	if len(rows.Nodes)+len(rows.Rows) == 0 {
		s.compareBuckets(now)
		return
	}
	s.call(s.to, rows, callTimeout, func(now time.Time, m Message, err error) {
		if err != nil {
			s.finish(now, true, err)
			return
		}
		s.receiveStatuses(now, m.(*statusResponse).Rows)
		s.compareBuckets(now)
	})
}

// compareBuckets requests the record IDs of the differing buckets, starting with bucket 0.
func (s *syncSession) compareBuckets(now time.Time) {
	if len(s.todo) == 0 || now.Sub(s.began) > syncTimeout {
		s.finish(now, s.todo != nil, nil)
		return
	}
	s.call(s.to, &idsRequest{Version: wireVersion, Buckets: s.todo, After: s.after}, callTimeout, func(now time.Time, m Message, err error) {
		if err != nil {
			s.finish(now, true, err)
			return
		}
		lists := m.(*idsResponse).IDs
		if len(lists) == 0 || len(lists) > len(s.todo) {
			s.finish(now, true, fmt.Errorf("sync with %s: asked for %d buckets, got %d", s.node, len(s.todo), len(lists)))
			return
		}
		s.missing, s.extra = nil, nil // accumulated across buckets to fill each message
		compared := len(lists)
		for i, packed := range lists {
			ids, _ := unpackDigests(packed)
			lack, more, last := s.diff(int(s.todo[i]), s.after, ids)
			s.missing, s.extra, s.after = append(s.missing, lack...), append(s.extra, more...), last
			if last != nil {
				compared = i
				break
			}
		}
		s.todo = s.todo[compared:]
		s.fetchMissing(now)
	})
}

// fetchMissing requests the records that this node lacks, in order.
func (s *syncSession) fetchMissing(now time.Time) {
	if len(s.missing) == 0 {
		s.sendExtra(now)
		return
	}
	chunk := s.missing[:min(len(s.missing), maxItems)]
	s.call(s.to, &getRequest{Version: wireVersion, IDs: packDigests(chunk)}, callTimeout, func(now time.Time, m Message, err error) {
		if err != nil {
			s.finish(now, true, err)
			return
		}
		asked := make(map[perigee.Digest]bool, len(chunk))
		for _, id := range chunk {
			asked[id] = true
		}
		var raws [][]byte
		for _, raw := range m.(*getResponse).Records {
			if id := record.ID(raw); asked[id] {
				delete(asked, id)
				raws = append(raws, raw)
			}
		}
		if len(raws) == 0 {
			s.finish(now, true, fmt.Errorf("sync with %s: peer returned none of the %d records that it listed", s.node, len(chunk)))
			return
		}
		s.missing = append(filterIDs(chunk, asked), s.missing[len(chunk):]...)
		s.receiveRecords(now, raws, source{from: s.node, untrusted: s.to.Addr.IsValid() || s.state.auth.nodes[s.to.ID] == nil, reach: reachOf(len(raws))}, func(now time.Time, err error) {
			if err != nil {
				s.finish(now, true, err)
				return
			}
			s.fetchMissing(now)
		})
	})
}

func filterIDs(ids []perigee.Digest, some map[perigee.Digest]bool) []perigee.Digest {
	return slices.DeleteFunc(slices.Clone(ids), func(id perigee.Digest) bool { return !some[id] })
}

// sendExtra pushes the records that the peer lacks.
func (s *syncSession) sendExtra(now time.Time) {
	raws := s.encoded(s.extra[:min(len(s.extra), maxItems)])
	if len(raws) == 0 {
		s.compareBuckets(now)
		return
	}
	s.extra = s.extra[len(raws):]
	s.call(s.to, &pushRequest{Version: wireVersion, Records: raws}, callTimeout, func(now time.Time, _ Message, err error) {
		if err != nil {
			s.finish(now, true, err)
			return
		}
		s.sendExtra(now)
	})
}

// apply handles one request from a peer.
func (e Asked) apply(c *Core, now time.Time) {
	switch ask := e.Message.(type) {
	case *syncRequest:
		tell := &syncResponse{Version: wireVersion, Node: c.self, Now: now.UnixMilli(), Root: c.Root()}
		if tell.Root != ask.Root {
			tell.Sums = c.set.tree.packSums()
		}
		if c.rows.versionDigest() != ask.Rows {
			tell.Marks = c.rows.versions()
		}
		c.reply(e.Number, tell, nil)
	case *statusRequest:
		if c.limiter(e.From).AllowN(now, len(ask.Rows)) {
			c.receiveStatuses(now, ask.Rows)
		}
		c.reply(e.Number, &statusResponse{Rows: c.rows.encoded(ask.Nodes)}, nil)
	case *idsRequest:
		c.reply(e.Number, &idsResponse{IDs: c.bucketIDs(ask.Buckets, ask.After)}, nil)
	case *getRequest:
		ids, _ := unpackDigests(ask.IDs)
		c.reply(e.Number, &getResponse{Records: c.encoded(ids)}, nil)
	case *pushRequest:
		c.handlePush(now, e, ask)
	}
}

func (c *Core) reply(number uint64, m Message, err error) {
	if err != nil {
		m = nil
	}
	c.out.Replies = append(c.out.Replies, Reply{number, m, err})
}

// differingBuckets returns the numbers of the buckets whose digests differ from the peer's.
func (c *Core) differingBuckets(theirs []perigee.Digest) (list []byte) {
	for b, sum := range c.set.tree.sums {
		if b < len(theirs) && sum != theirs[b] {
			list = append(list, byte(b))
		}
	}
	return list
}

// diff compares one page of a peer's bucket with the local IDs greater than after. It returns the IDs missing locally
// and those that the peer lacks. If more pages may follow, last is the cursor for the next one.
func (c *Core) diff(bucket int, after []byte, theirs []perigee.Digest) (missing, extra []perigee.Digest, last []byte) {
	mine := idsAfter(c.set.tree.ids[bucket], after)
	if after != nil && len(theirs) > 0 && bytes.Compare(theirs[0][:], after) <= 0 {
		return nil, nil, nil // an older release, which always returns the first page
	}
	if end := len(theirs) - 1; len(theirs) >= maxIDs && bytes.Compare(theirs[end][:], after) > 0 {
		last = theirs[end][:]
		mine = mine[:len(mine)-len(idsAfter(mine, last))]
	}
	their := make(map[perigee.Digest]bool, len(theirs))
	for _, id := range theirs {
		their[id] = true
		if !c.Holds(id) && !c.skipFetch(id) {
			missing = append(missing, id)
		}
	}
	for _, id := range mine {
		if !their[id] {
			extra = append(extra, id)
		}
	}
	return missing, extra, last
}

// idsAfter returns the sorted IDs that are greater than after, or all of them if after is nil.
func idsAfter(ids []perigee.Digest, after []byte) []perigee.Digest {
	at := 0
	if after != nil {
		at = sort.Search(len(ids), func(i int) bool { return bytes.Compare(ids[i][:], after) > 0 })
	}
	return ids[at:]
}

// bucketIDs returns the concatenated record IDs of as many buckets as fit in a message. The cursor after applies to the
// first bucket only.
func (c *Core) bucketIDs(numbers []byte, after []byte) (lists [][]byte) {
	total := 0
	for i, b := range numbers {
		ids := c.set.tree.ids[b]
		if i == 0 {
			ids = idsAfter(ids, after)
		}
		if total += len(ids); total > maxIDs && len(lists) > 0 {
			break
		}
		lists = append(lists, packDigests(ids[:min(len(ids), maxIDs)]))
	}
	return lists
}

// encoded returns the requested records in order, up to the message limit. Unknown IDs are skipped.
func (c *Core) encoded(ids []perigee.Digest) (raws [][]byte) {
	size := 0
	for _, id := range ids {
		raw := c.set.raw(id)
		if raw == nil {
			continue
		}
		if size += len(raw); size > maxBatch && len(raws) > 0 || len(raws) >= maxItems {
			break
		}
		raws = append(raws, raw)
	}
	return raws
}

// acknowledgedIDs returns the IDs of the given records that are either on disk or obsolete.
func (c *Core) acknowledgedIDs(raws [][]byte) (held []perigee.Digest) {
	for _, raw := range raws {
		if id := record.ID(raw); c.Holds(id) || c.obsolete[id] {
			held = append(held, id)
		}
	}
	return held
}
