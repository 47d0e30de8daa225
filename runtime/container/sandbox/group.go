package sandbox

import (
	"crypto/rand"
	"sync/atomic"
)

// Group is a memory limit that several instances share, in addition to their own. When they reach it, the largest of them
// is killed. A service without limits ignores it.
type Group struct {
	name  string
	limit atomic.Int64
}

// NewGroup returns a group with a limit in bytes.
func NewGroup(limit int64) *Group {
	g := &Group{name: rand.Text()}
	g.SetLimit(limit)
	return g
}

// Limit returns the limit in bytes.
func (g *Group) Limit() int64 { return g.limit.Load() }

// SetLimit does not block. The limit reaches the service with the next Create or Usage of a member. A limit below what the
// members use kills none of them, and applies as they shrink.
func (g *Group) SetLimit(bytes int64) { g.limit.Store(bytes) }

// groupLimit is a Group in a request.
type groupLimit struct {
	Name   string `json:"name"`
	Memory int64  `json:"memory"`
}

// encode may be called on a nil receiver.
func (g *Group) encode() groupLimit {
	if g == nil {
		return groupLimit{}
	}
	return groupLimit{g.name, g.Limit()}
}
