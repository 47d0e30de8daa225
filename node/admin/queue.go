package admin

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

func queuePath(function, queueName string, q url.Values) string {
	return "/v1/queue/" + url.PathEscape(function) + "/" + url.PathEscape(queueName) + "?" + q.Encode()
}

// Queues lists the queues of a function, or of all functions if function is "".
func (c *Client) Queues(ctx context.Context, function string) ([]QueueStatus, error) {
	return c.get[[]QueueStatus](ctx, "/v1/queue?"+url.Values{"function": {function}}.Encode())
}

// PeekQueue returns the oldest messages in a queue. queueName comes from perigee.Trigger.Line, or is its
// dead-letter queue from queueformat.Dead.
func (c *Client) PeekQueue(ctx context.Context, function, queueName string, limit int) ([]QueuedMessage, error) {
	return c.get[[]QueuedMessage](ctx, queuePath(function, queueName, url.Values{"limit": {strconv.Itoa(limit)}}))
}

// ChangeQueue requeues dead-lettered messages (action = "retry") or deletes messages (action = "purge") and returns
// their number. If ids is empty, it applies to all messages.
func (c *Client) ChangeQueue(ctx context.Context, action, function, queueName string, ids []string) (int, error) {
	out, err := c.post[QueueChange](ctx, queuePath(function, queueName, url.Values{"do": {action}, "id": ids}), nil)
	return out.Messages, err
}

// QueueStatus describes the backlog of a queue.
type QueueStatus struct {
	Function string     `json:"function"`
	Queue    string     `json:"queue"`
	Path     string     `json:"path"` // empty if no trigger receives the messages
	Waiting  int        `json:"waiting"`
	Dead     int        `json:"dead"`
	Oldest   *time.Time `json:"oldest,omitempty"`  // when the oldest waiting message was sent, if known
	Trouble  string     `json:"trouble,omitempty"` // the error that interrupted counting, if any

	Paused *perigee.Pause `json:"paused,omitempty"`
}

// QueuedMessage is a queued or dead-lettered message.
type QueuedMessage struct {
	queueformat.Message
	Text   *string `json:"text,omitempty"`   // the body, if it is text
	Base64 []byte  `json:"base64,omitempty"` // the body, if it is binary
}

// QueueChange is the response to a retry or purge.
type QueueChange struct {
	Messages int `json:"messages"`
}
