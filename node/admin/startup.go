package admin

import (
	"context"
	"net/url"
)

// Startup is what the replicas of a function know about the startup of its live revision. It is empty if none has the
// revision loaded.
type Startup struct {
	Warning string `json:"warning,omitempty"` // for example, why the function restarts for each request
	Advice  string `json:"advice,omitempty"`  // what the manifest key warm would save
}

// Startup asks the replicas of a function about its startup. With measure, one of them first measures the effect of
// warm if the function has served expensive pages, which can take many seconds.
func (c *Client) Startup(ctx context.Context, function string, measure bool) (Startup, error) {
	path := "/v1/functions/" + url.PathEscape(function) + "/startup"
	if measure {
		path += "?measure=1"
	}
	return c.get[Startup](ctx, path)
}
