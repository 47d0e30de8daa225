package replica

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// An old copy of a disk looks like a disk that was merely switched off, so only other nodes can tell the two apart. Each Host
// therefore counts up on its disk, at every start and then periodically, and its pings carry the last count that it has
// synced. The receiver remembers that mark and sends it back in its own pings. A Host that gets back a mark which its disk
// does not know has gone back in time; see abstain.go for the consequence.

const (
	marksFile    = "marks.json"
	markInterval = 10 * time.Second
	maxRuns      = 64
	markBytes    = 16
)

// mark is a moment in the history of a Host's directory. The zero mark is part of every history.
type mark struct {
	Run   uint64 `json:"run"`   // random for each start, because an old copy counts through the same numbers again
	Count uint64 `json:"count"` // continues across runs
}

// marks is the content of marksFile.
type marks struct {
	Runs []mark `json:"runs"` // the last mark of each run, oldest first
	// Dropped is the highest count of the runs that are too old to be listed. Marks up to it count as known.
	Dropped uint64 `json:"dropped,omitempty"`
	// Forgotten lists the runs of which this directory is known to lack a part, so that each is acted on only once.
	Forgotten []uint64 `json:"forgotten,omitempty"`
	// Abstaining lists the member IDs of the replicas that have not caught up since.
	Abstaining []uint64                `json:"abstaining,omitempty"`
	Peers      map[perigee.NodeID]mark `json:"peers,omitempty"`
	// Exposed names the replicas that must abstain but are unopened, so that their member IDs are unknown. The value is the witness.
	Exposed map[string]perigee.NodeID `json:"exposed,omitempty"`
}

func (m *marks) knows(other mark) bool {
	return other.Count <= m.Dropped || slices.Contains(m.Forgotten, other.Run) ||
		slices.ContainsFunc(m.Runs, func(own mark) bool { return own.Run == other.Run && own.Count >= other.Count })
}

// witness keeps a Host's marks and those of its peers.
type witness struct {
	changed chan struct{} // has a value when the file must be written before the next interval

	mu sync.Mutex // guards the fields below
	marks
	// announced is the last mark on the disk. It is zero while the file lacks a forgotten run, because a peer that gets a new
	// mark gives up the one that proves the loss.
	announced mark
	checked   map[perigee.NodeID]bool // the peers whose mark for this Host has been checked in this run
}

// loadMarks starts a new run. Without a readable file, it knows none of the marks that peers remember, which is the safe side.
func (h *Host) loadMarks() {
	w := &h.witness
	if data, err := os.ReadFile(filepath.Join(h.cfg.Dir, marksFile)); err == nil && json.Unmarshal(data, &w.marks) != nil {
		w.marks = marks{}
	}
	if w.Peers == nil {
		w.Peers = map[perigee.NodeID]mark{}
	}
	run := mark{Run: newID()}
	if n := len(w.Runs); n > 0 {
		run.Count = w.Runs[n-1].Count
	}
	if len(w.Runs) >= maxRuns {
		w.Dropped = w.Runs[0].Count
	}
	w.Runs = appendBounded(w.Runs, run, maxRuns)
	w.changed, w.checked = make(chan struct{}, 1), map[perigee.NodeID]bool{}
}

func (w *witness) saveSoon() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// keepMarks writes the file, so that no ping waits for the disk. A Host without peers writes nothing.
func (h *Host) keepMarks() {
	ticker := time.NewTicker(markInterval)
	defer ticker.Stop()
	for failing := false; h.ctx.Err() == nil; {
		select {
		case <-ticker.C:
		case <-h.witness.changed:
		case <-h.ctx.Done():
		}
		err := h.saveMarks()
		if err != nil && !failing {
			h.log.Warn("cannot record the progress of the state directory; retrying", "err", err)
		}
		failing = err != nil
	}
}

func (h *Host) saveMarks() error {
	w := &h.witness
	w.mu.Lock()
	if len(w.checked) == 0 {
		w.mu.Unlock()
		return nil
	}
	w.Runs[len(w.Runs)-1].Count++
	own, saved := w.Runs[len(w.Runs)-1], w.marks
	data, _ := json.Marshal(saved) // only numbers and names
	w.mu.Unlock()
	if err := osfile.WriteSync(filepath.Join(h.cfg.Dir, marksFile), data); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Equal(saved.Forgotten, w.Forgotten) {
		w.announced = own
	}
	return nil
}

// marksFor returns the payload of a ping: the sender's mark and the receiver's, each as two big-endian 64-bit numbers.
func (w *witness) marksFor(node perigee.NodeID) (payload []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var own mark
	if w.checked[node] {
		own = w.announced
	}
	for _, m := range []mark{own, w.Peers[node]} {
		payload = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(payload, m.Run), m.Count)
	}
	return payload
}

// noteMarks handles the payload of a ping, before any later message from that node.
func (h *Host) noteMarks(from perigee.NodeID, payload []byte) {
	var theirs, own mark
	if len(payload) >= 2*markBytes {
		decode := func(b []byte) mark { return mark{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])} }
		theirs, own = decode(payload), decode(payload[markBytes:])
	}
	w := &h.witness
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.knows(own) {
		w.Forgotten, w.announced = appendBounded(w.Forgotten, own.Run, maxRuns), mark{}
		h.expose(from)
	}
	if len(w.checked) == 0 || (theirs.Run != 0 && theirs.Run != w.Peers[from].Run) {
		w.saveSoon()
	}
	w.checked[from] = true
	if theirs.Run != 0 {
		w.Peers[from] = theirs
	}
}

// expose makes all replicas abstain, the unopened ones as soon as they start. It requires the witness's lock.
func (h *Host) expose(by perigee.NodeID) {
	w := &h.witness
	w.Exposed = map[string]perigee.NodeID{}
	for _, name := range h.unopenedNames() {
		w.Exposed[name] = by
	}
	if len(w.Exposed) == 0 { // otherwise an ID may belong to an unopened replica
		w.Abstaining = nil
	}

	for _, g := range h.Running() {
		w.beginAbstention(g, by)
	}
	w.saveSoon()
}

// applyExposure is called with mu when a replica has been opened. g is nil if it was damaged.
func (w *witness) applyExposure(name string, g *Group) {
	by, isExposed := w.Exposed[name]
	if !isExposed {
		return
	}

	if g != nil {
		w.beginAbstention(g, by)
	}
	delete(w.Exposed, name)
	if len(w.Exposed) == 0 {
		w.saveSoon()
	}
}

// beginAbstention requires mu.
func (w *witness) beginAbstention(g *Group, by perigee.NodeID) {
	g.abstain(by)
	if g.abstention.active.Load() && !slices.Contains(w.Abstaining, g.id) {
		w.Abstaining = append(w.Abstaining, g.id)
	}
}

func (w *witness) hasChecked(node perigee.NodeID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.checked[node]
}

func (w *witness) isAbstaining(member uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.Abstaining, member)
}

func (w *witness) endAbstention(member uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.Abstaining = slices.DeleteFunc(w.Abstaining, func(id uint64) bool { return id == member })
	w.saveSoon()
}
