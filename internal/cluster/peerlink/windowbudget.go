package peerlink

import (
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go"
)

// windowBudget limits the total growth of all connections' receive windows. A connection's share is returned when it
// closes. It is safe for concurrent use.
type windowBudget struct {
	remainingBytes atomic.Int64
	bytesByConn    sync.Map // *quic.Conn -> *atomic.Int64
}

func newWindowBudget(n int64) *windowBudget {
	b := new(windowBudget)
	b.remainingBytes.Store(n)
	return b
}

func (b *windowBudget) addConn(q *quic.Conn) { b.bytesByConn.Store(q, new(atomic.Int64)) }

// allowIncrease is quic.Config.AllowConnectionWindowIncrease.
func (b *windowBudget) allowIncrease(q *quic.Conn, delta uint64) bool {
	g, ok := b.bytesByConn.Load(q)
	if !ok || delta > maxConnWindow {
		return false // the connection is not registered, or the increase is too large
	}
	if b.remainingBytes.Add(-int64(delta)) < 0 {
		b.remainingBytes.Add(int64(delta))
		return false
	}
	g.(*atomic.Int64).Add(int64(delta))
	return true
}

func (b *windowBudget) removeConn(q *quic.Conn) {
	if g, ok := b.bytesByConn.LoadAndDelete(q); ok {
		b.remainingBytes.Add(g.(*atomic.Int64).Load())
	}
}
