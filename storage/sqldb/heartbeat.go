package sqldb

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

// A caller sends heartbeats while it waits for the write lock or has it. Without them, a dead node would keep the lock for as
// long as its statement may run, or its transaction may be idle.

// heartbeats has the caller's timers for one token.
type heartbeats struct {
	token  string
	first  *time.Timer
	expiry *time.Timer // stops them for a client that has abandoned its transaction
	ctx    context.Context
	stop   context.CancelFunc
}

// keepAlive sends heartbeats for a token from now on, or none if it is "". The caller holds the turn.
func (c *Conn) keepAlive(token string) {
	lifetime := 2 * (&callHead{Admin: c.admin}).timeLimit()
	if h := c.heartbeats; h != nil {
		if h.token == token && h.expiry.Reset(lifetime) {
			return
		}
		h.stop()
		h.first.Stop()
		h.expiry.Stop()
		c.heartbeats = nil
	}
	if token == "" {
		return
	}
	h := &heartbeats{token: token}
	h.ctx, h.stop = context.WithCancel(group.WithRevision(context.Background(), group.Exempt))
	h.expiry = time.AfterFunc(lifetime, h.stop)
	h.first = time.AfterFunc(pagedb.HeartbeatInterval, func() {
		for ticks := time.Tick(pagedb.HeartbeatInterval); h.ctx.Err() == nil; {
			go c.sendHeartbeat(h) // a slow one must not delay the next
			select {
			case <-ticks:
			case <-h.ctx.Done():
			}
		}
	})
	c.heartbeats = h
}

func (c *Conn) sendHeartbeat(h *heartbeats) {
	ctx, cancel := context.WithTimeout(h.ctx, pagedb.SilenceTimeout)
	defer cancel()
	beat := &call{callHead: callHead{Heartbeat: h.token, Tenant: c.tenant.pinned()}, request: &sqlapi.Request{}}
	_, _ = c.exchange(ctx, beat, []byte("{}")) // if the session is lost, the next statement reports that
}

// watch makes a new session of another node or process expect heartbeats.
func (s *Service) watch(c *call, ses *session) {
	token := c.Token
	if !c.forwarded || token == "" {
		return
	}
	ses.file.KeepAlive()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watched[token] = ses
	ses.unwatch = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.watched[token] == ses { // a repeated call has the same token
			delete(s.watched, token)
		}
	}
}

func (s *Service) receiveHeartbeat(key sqlrun.Key, token string) *reply {
	s.mu.Lock()
	ses := s.watched[token]
	s.mu.Unlock()
	if ses != nil && ses.key == key {
		ses.file.KeepAlive()
	}
	return &reply{}
}
