package admin

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/perigee-edge/perigee/node/trigger/queue"
)

func queuePath(function, queueName string, q url.Values) string {
	return "/v1/queue/" + url.PathEscape(function) + "/" + url.PathEscape(queueName) + "?" + q.Encode()
}

// Queues lists the queues of a function, or of all functions if function is "".
func (c *Client) Queues(ctx context.Context, function string) (list []queue.Status, err error) {
	resp, err := c.do(ctx, http.MethodGet, "/v1/queue?"+url.Values{"function": {function}}.Encode(), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return list, c.decode(resp, &list)
}

// PeekQueue returns the oldest messages in a queue. queueName comes from perigee.Trigger.Line, or is its
// dead-letter queue from queueformat.Dead.
func (c *Client) PeekQueue(ctx context.Context, function, queueName string, limit int) (list []queue.Waiting, err error) {
	resp, err := c.do(ctx, http.MethodGet, queuePath(function, queueName, url.Values{"limit": {strconv.Itoa(limit)}}), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return list, c.decode(resp, &list)
}

// ChangeQueue requeues dead-lettered messages (action = "retry") or deletes messages (action = "purge") and returns
// their number. If ids is empty, it applies to all messages.
func (c *Client) ChangeQueue(ctx context.Context, action, function, queueName string, ids []string) (int, error) {
	var out queue.Changed
	err := c.post(ctx, queuePath(function, queueName, url.Values{"do": {action}, "id": ids}), nil, &out)
	return out.Messages, err
}
