package replica

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	repairsFile = "repairs.json"
	// repairNotice is how long Repairs lists a replica. The copy takes seconds, but the disk may be failing.
	repairNotice = time.Hour
)

// Repair is a replica that was discarded so that it can be copied again.
type Repair struct {
	Name   string    `json:"name"`
	At     time.Time `json:"at"`
	Damage string    `json:"damage,omitempty"` // "" if the files were intact, but had lost acknowledged entries
}

// repairs is kept in a file, because a failing disk may also restart the node.
type repairs struct {
	mu   sync.Mutex // guards list and the file
	list []Repair
}

func (h *Host) loadRepairs() {
	if data, err := os.ReadFile(filepath.Join(h.cfg.Dir, repairsFile)); err == nil {
		_ = json.Unmarshal(data, &h.repairs.list) // a damaged file only loses warnings
	}
}

// Repairs returns the last recent repair of each database.
func (h *Host) Repairs() []Repair {
	h.repairs.mu.Lock()
	defer h.repairs.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.repairs.list), Repair.isOld)
}

func (r Repair) isOld() bool { return time.Since(r.At).Abs() > repairNotice }

// noteRepair records why a replica is discarded. damage may be nil.
func (h *Host) noteRepair(name string, damage error) {
	r := Repair{Name: name, At: time.Now().UTC()}
	if damage != nil {
		r.Damage = damage.Error()
	}
	h.replaceRepairs(name, r)
}

func (h *Host) replaceRepairs(name string, with ...Repair) {
	h.repairs.mu.Lock()
	defer h.repairs.mu.Unlock()
	if len(h.repairs.list)+len(with) == 0 {
		return
	}
	h.repairs.list = append(slices.DeleteFunc(h.repairs.list, func(r Repair) bool { return r.Name == name || r.isOld() }), with...)
	data, _ := json.Marshal(h.repairs.list) // only strings and times
	if err := osfile.WriteAtomic(filepath.Join(h.cfg.Dir, repairsFile), data); err != nil {
		h.log.Warn("cannot record the repair of a replica", "function", name, "err", err)
	}
}
