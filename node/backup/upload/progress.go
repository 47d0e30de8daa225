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
	checked  time.Time  // the start of the last audit that found no damage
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

func (p *progress) setChecked(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checked = at
}

func (p *progress) isChecked(since time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.checked.Before(since)
}

// amend adds the progress of an audit to that of the uploads.
func (p *progress) amend(uploads admin.BackupProgress, since time.Time) admin.BackupProgress {
	audit := p.report()
	audit.Complete, audit.Checking = true, !p.isChecked(since)
	return worst(uploads, audit)
}

func (p *progress) report() (r admin.BackupProgress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.Complete = p.complete
	if !p.unsaved.IsZero() {
		r.Lag = ageOf(p.unsaved)
	}
	if p.err != nil {
		r.Error = p.err.Error()
	}
	return r
}

// ageOf is never 0, which stands for no lag.
func ageOf(t time.Time) perigee.Duration {
	return perigee.Duration(max(time.Millisecond, time.Since(t).Round(time.Millisecond)))
}
