package admin

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/perigee-edge/perigee/node/queue"
)

func queuePath(function, line string, q url.Values) string {
	return "/v1/queue/" + url.PathEscape(function) + "/" + url.PathEscape(line) + "?" + q.Encode()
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

// PeekQueue returns the oldest messages in a queue. line is the queue name from perigee.Trigger.Line, or its
// dead-letter queue from queue.Dead.
func (c *Client) PeekQueue(ctx context.Context, function, line string, limit int) (list []queue.Waiting, err error) {
	resp, err := c.do(ctx, http.MethodGet, queuePath(function, line, url.Values{"limit": {strconv.Itoa(limit)}}), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return list, c.decode(resp, &list)
}

// ChangeQueue requeues dead-lettered messages (do = "retry") or deletes messages (do = "purge") and returns their
// number. If ids is empty, it applies to all messages.
func (c *Client) ChangeQueue(ctx context.Context, do, function, line string, ids []string) (int, error) {
	var out queue.Changed
	err := c.post(ctx, queuePath(function, line, url.Values{"do": {do}, "id": ids}), nil, &out)
	return out.Messages, err
}
