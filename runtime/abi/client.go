package abi

import "sync"

// Client is the connection state of a request whose guest runs on after the client has disconnected. Unlike the other
// types, it is safe for concurrent use. A nil Client is always connected.
type Client struct {
	gone   chan struct{}
	once   sync.Once
	cause  error // set before gone is closed
	onGone func()
}

// NewClient returns a connected client. onGone is called once, when it disconnects.
func NewClient(onGone func()) *Client { return &Client{gone: make(chan struct{}), onGone: onGone} }

// Disconnect records that the client has left, or that its connection has failed.
func (c *Client) Disconnect(cause error) {
	c.once.Do(func() {
		c.cause = cause
		c.onGone()
		close(c.gone)
	})
}

// Gone returns a channel that is closed by Disconnect.
func (c *Client) Gone() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.gone
}

// Err returns the cause that was first passed to Disconnect, or nil.
func (c *Client) Err() error {
	select {
	case <-c.Gone():
		return c.cause
	default:
		return nil
	}
}
