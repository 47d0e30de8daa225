package upload

import (
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// progress says how far the backup of one thing is behind. It is safe for concurrent use.
type progress struct {
	mu       sync.Mutex // guards the fields below
	complete bool       // the destination has a full copy for the present keys
	unsaved  time.Time  // the time of the oldest change that the destination may lack; zero = none
	err      error
}

// changed notes a change that is not uploaded yet.
func (p *progress) changed(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.unsaved.IsZero() {
		p.unsaved = at
	}
}

// savedUntil notes that the changes before a time are uploaded. The zero time stands for all changes.
func (p *progress) savedUntil(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unsaved = at
}

func (p *progress) setComplete(complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.complete = complete
}

func (p *progress) setError(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

func (p *progress) report() (r admin.BackupProgress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.Complete = p.complete
	if !p.unsaved.IsZero() {
		r.Lag = perigee.Duration(max(time.Millisecond, time.Since(p.unsaved).Round(time.Millisecond)))
	}
	if p.err != nil {
		r.Error = p.err.Error()
	}
	return r
}
