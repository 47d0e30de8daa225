// Package storeproxy offers a function's database and blob stores to libSQL and S3 clients on the user's machine. It checks a
// token, and passes each request to the admin API, which checks the user's key.
package storeproxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// checkInterval bounds how long data may be sent to a node that a new placement excludes. That node refuses it.
	checkInterval = 10 * time.Second
	checkTimeout  = 10 * time.Second
)

// Link keeps a connection to a node that may handle a function's state, through restarts and changes of placement. Its
// methods are safe for concurrent use.
type Link struct {
	Function string
	Dial     func(context.Context) (_ *admin.Client, hangUp func(), _ error)

	mu        sync.Mutex // guards the fields below, and is held while dialing
	client    *admin.Client
	hangUp    func()
	checkedAt time.Time
}

// Client returns a connection that has worked a moment ago.
func (l *Link) Client(ctx context.Context) (*admin.Client, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checkedAt) < checkInterval {
		return l.client, nil
	}
	ctx = context.WithoutCancel(ctx) // one client that leaves must not end the connection of all
	if l.client == nil || !l.isUsable(ctx) {
		client, hangUp, err := l.Dial(ctx)
		if err != nil {
			return nil, err
		}
		if l.client != nil {
			l.hangUp()
		}
		l.client, l.hangUp = client, hangUp
	}
	l.checkedAt = time.Now()
	return l.client, nil
}

func (l *Link) isUsable(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	status, err := l.client.Status(ctx)
	if err != nil {
		return false
	}
	allowed, err := l.client.StateNodes(ctx, l.Function)
	return err == nil && slices.Contains(allowed, status.Node)
}

// suspect has the next call of Client check the connection.
func (l *Link) suspect() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.checkedAt = time.Time{}
}

// Close ends the connection.
func (l *Link) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.client != nil {
		l.hangUp()
		l.client, l.checkedAt = nil, time.Time{}
	}
}
