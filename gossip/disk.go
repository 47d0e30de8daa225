package gossip

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// diskWriter writes the Core's batches to the log. The Core processes the result of each write before the next one
// starts. Concurrent batches share one fsync (group commit).
type diskWriter struct {
	log               *recordLog
	crashMarker       *crashMarker
	metrics           *Metrics
	unreadableRecords [][]byte // log entries that this release cannot read, preserved for a release that can
	unknownRecords    int      // how many of them have an unknown format or kind; constant after the start

	queueMu sync.Mutex // guards queue
	queue   []*pendingWrite

	commitMu           sync.Mutex // held by the caller that performs the group commit; guards log and stateDirHandedOver
	stateDirHandedOver bool
}

// errStateHandedOver is returned for writes after Freeze.
var errStateHandedOver = errors.New("another process has taken over this node's state directory")

// Freeze hands the state directory over to another process of this node, after completing any write in progress. From
// then on this process stores nothing: Submit fails with RuleRestart, and records from peers are not acknowledged.
func (g *Gossip) Freeze() {
	g.diskWriter.commitMu.Lock()
	defer g.diskWriter.commitMu.Unlock()
	g.diskWriter.shutdownLocked()
	g.diskWriter.stateDirHandedOver = true
}

// shutdown compacts the log if that will speed up the next start.
func (d *diskWriter) shutdown() {
	d.commitMu.Lock()
	defer d.commitMu.Unlock()
	d.shutdownLocked()
}

func (d *diskWriter) shutdownLocked() {
	if !d.stateDirHandedOver && d.log.compactForShutdown() != nil { // no data is lost if compaction fails
		d.metrics.AppendFails.Inc()
	}
}

// pendingWrite is a batch that is waiting to be written.
type pendingWrite struct {
	Batch
	done    bool
	effects Effects // effects of the batch's Stored event
}

// store writes batches, calls step for each in order, and returns the effects. The steps run before any further write,
// because compaction rebuilds the files from the Core's records.
func (d *diskWriter) store(batches []Batch, step func(Event) Effects) (out []Effects) {
	var mine []*pendingWrite
	d.queueMu.Lock()
	for _, b := range batches {
		mine = append(mine, &pendingWrite{Batch: b})
	}
	d.queue = append(d.queue, mine...)
	d.queueMu.Unlock()

	d.commitMu.Lock()
	defer d.commitMu.Unlock()
	for _, c := range mine {
		if !c.done { // otherwise an earlier group commit included this batch
			d.queueMu.Lock()
			all := d.queue
			d.queue = nil
			d.queueMu.Unlock()
			d.writeLocked(all, step)
		}
		out = append(out, c.effects)
	}
	return out
}

func (d *diskWriter) writeLocked(all []*pendingWrite, step func(Event) Effects) {
	if d.stateDirHandedOver {
		for _, c := range all {
			c.done, c.effects = true, step(Stored{c.Number, errStateHandedOver})
		}
		return
	}
	var raws [][]byte
	for _, c := range all {
		raws = append(raws, c.Raws...)
	}
	start := time.Now()
	err := d.log.append(raws)
	if err != nil {
		d.metrics.AppendFails.Inc()
	} else {
		d.metrics.Append.Observe(time.Since(start).Seconds())
	}
	if err == nil && len(raws) > 0 {
		d.crashMarker.markProcessing(raws)
		defer d.crashMarker.clearProcessing()
	}
	for _, c := range all {
		c.done, c.effects = true, step(Stored{c.Number, err})
		d.log.garbageBytes += c.effects.Counts.OutlivedBytes
	}
	if err := d.log.compactIfNeeded(); err != nil { // the appended records are durable even if this fails
		d.metrics.AppendFails.Inc()
	}
}

// verifiedRecords returns all records in the set, encoded.
func (c *Core) verifiedRecords() [][]byte {
	return append(c.records.archivedLogins.encodedRecords(), c.unarchivedRecords(c.records.archivedLogins)...)
}

// unarchivedRecords returns the encoded records that are not in the given login table.
func (c *Core) unarchivedRecords(logins *loginArchive) (raws [][]byte) {
	// Authorization records come first, so that a reader knows each key before it sees the key's records.
	for _, e := range c.records.authRecords {
		if _, settled := logins.find(e.id); !settled {
			raws = append(raws, e.raw)
		}
	}
	for _, e := range slices.SortedFunc(maps.Values(c.records.byID), compareEntries) {
		if !e.isAuthRecord() {
			raws = append(raws, e.raw)
		}
	}
	return raws
}

// unappliedRecords returns the records that are on disk but were not applied, because they are deferred or quarantined.
func (c *Core) unappliedRecords() [][]byte {
	raws := c.deferredRecords.recordsOnDisk()
	for _, a := range c.quarantined {
		raws = append(raws, a.raw)
	}
	for _, b := range c.pendingWriteBatches {
		if b.source.alreadyInLog {
			for _, e := range b.entries {
				raws = append(raws, e.raw)
			}
		}
	}
	return raws
}
