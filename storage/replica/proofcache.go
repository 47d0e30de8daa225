package replica

import (
	"sync"
	"time"
)

// ProofCache holds the proof of leadership of one request; see proof.go. Its owner counts the request's inputs, and passes
// the count to each Begin. An answer from any source but the previous leader is an input too, which the cache notices
// itself. The zero value is empty, and it is safe for concurrent use.
type ProofCache struct {
	// Lifetime ends a loop that polls a deposed leader. No guarantee depends on it. Zero means no limit.
	Lifetime time.Duration

	mu       sync.Mutex // guards the fields below
	name     string     // the database of the latest answer
	leader   Leadership // the source of that answer
	switches uint64     // counts the changes of name and leader
	answers  uint64
	proof    Proof
	basis    ProofUse // the call that has established proof
}

// ProofUse is a call that has begun.
type ProofUse struct {
	Proof Proof // to be sent with the call; zero if there is none

	name                      string
	inputs, switches, answers uint64
	began                     time.Time
}

// Seed stores a vote that was taken after the request arrived, and is valid until its first input. It must be the first call.
func (p *ProofCache) Seed(name string, v Vote) {
	p.name, p.leader, p.proof, p.basis = name, v.For, Proof{Vote: v}, ProofUse{began: time.Now()}
}

// Begin starts a call to a database's leader.
func (p *ProofCache) Begin(name string, inputs uint64) ProofUse {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := ProofUse{name: name, inputs: inputs, switches: p.switches, answers: p.answers, began: time.Now()}
	expired := p.Lifetime > 0 && u.began.Sub(p.basis.began) >= p.Lifetime
	if name == p.name && inputs == p.basis.inputs && !expired {
		u.Proof = p.proof
	}
	return u
}

// End must be called before the request learns anything from a call. c is zero if the call has failed, or if another
// copy has answered it.
func (p *ProofCache) End(u ProofUse, c Confirmation) {
	p.mu.Lock()
	defer p.mu.Unlock()

	current := u.switches == p.switches
	if c.Leader != p.leader || u.name != p.name || c.Leader == (Leadership{}) {
		current = u.answers == p.answers // an answer that arrived meanwhile came from another source
		p.name, p.leader, p.proof = u.name, c.Leader, Proof{}
		p.switches++
	}
	p.answers++

	proved := c.Proved && c.Leader != (Leadership{})
	replacesCached := u.inputs >= p.basis.inputs || p.proof == Proof{}
	if current && proved && replacesCached {
		p.proof, p.basis = Proof{Confirmed: c.Leader}, u
		if c.Leased {
			p.proof = Proof{Leased: c.Leader}
		}
	}
}

// Answers returns the number of calls that have ended.
func (p *ProofCache) Answers() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.answers
}
