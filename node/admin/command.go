package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// SignCommand completes a request with the cluster's ID and time, and signs it.
func (p *UserClient) SignCommand(ctx context.Context, r command.Request) (command.Signed, error) {
	s, err := p.Status(ctx)
	if err != nil {
		return command.Signed{}, err
	}
	r.Cluster, r.Time = p.Cluster, s.Now.Time()
	return r.Sign(p.Key)
}

// CallCommand starts, follows or stops a one-off command. Unless the error is a command.Refusal, the call can be repeated.
func (c *Client) CallCommand(ctx context.Context, function string, call command.Call) (s command.Status, err error) {
	body, err := json.Marshal(call)
	if err != nil {
		return s, err
	}
	resp, err := c.do(ctx, http.MethodPost, "/v1/functions/"+url.PathEscape(function)+"/commands", bytes.NewReader(body))
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 4 {
		return s, command.Refusal(c.responseError(resp).Error())
	}
	return c.decode[command.Status](resp)
}
