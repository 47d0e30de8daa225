//go:build linux

package life

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/coder/websocket"
)

// errReconnect means that the server has asked the client to reconnect. That is neither a failure nor an acknowledgement.
var errReconnect = errors.New("the server closed the WebSocket for a restart")

// chat is a WebSocket to a room, which stays open between messages.
type chat struct {
	url          string
	newTransport func() *http.Transport

	mu      sync.Mutex // held for a whole exchange
	conn    *websocket.Conn
	replies chan chatReply
}

type chatReply struct {
	version string
	err     error
}

// say sends a message, and waits until the room has stored it.
func (c *chat) say(lifetime context.Context, id string) (response, error) {
	ctx, cancel := context.WithTimeout(lifetime, requestTimeout)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil {
		if err := c.connect(ctx, lifetime); err != nil {
			return response{}, err
		}
	}
	_ = c.conn.Write(ctx, websocket.MessageText, []byte(id)) // the reader has the better error
	var reply chatReply
	select {
	case reply = <-c.replies:
	case <-ctx.Done():
		reply.err = ctx.Err()
	}
	if reply.err != nil {
		c.conn.CloseNow()
		c.conn = nil
	}
	if code := websocket.CloseStatus(reply.err); code == websocket.StatusServiceRestart || code == websocket.StatusGoingAway {
		return response{}, errReconnect
	}
	return response{versions: reply.version}, reply.err
}

func (c *chat) connect(ctx, lifetime context.Context) error {
	conn, resp, err := websocket.Dial(ctx, c.url, &websocket.DialOptions{HTTPClient: &http.Client{Transport: c.newTransport()}})
	switch {
	case err != nil && resp == nil:
		return err
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return errReconnect
	case err != nil:
		text, _ := io.ReadAll(resp.Body) // it is in memory
		return fmt.Errorf("%d %.400q", resp.StatusCode, text)
	}
	replies := make(chan chatReply, 2) // a late reply and the final error
	c.conn, c.replies = conn, replies
	go func() {
		for {
			_, text, err := conn.Read(lifetime)
			replies <- chatReply{string(text), err}
			if err != nil {
				return
			}
		}
	}()
	return nil
}
