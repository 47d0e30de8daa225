package wasihttp

import "github.com/perigee-edge/perigee/runtime/host/hostcall"

// These operations let a program run on after its client has disconnected, and tell it when that happens.

// declareOutliving implements start.outlives(), which applies to all requests.
func declareOutliving(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.OutlivesClient = true
	return nil, nil
}

// declareWatching implements start.watches(), which lets a request call http.watch.
func declareWatching(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.WatchesClient = true
	return nil, nil
}

// stopAbandonedRequest implements http.stop(). It ends a request whose client has left.
func stopAbandonedRequest(c *Call, _ *hostcall.Call) (any, error) {
	c.Must(c.Answer.Client.Err())
	return nil, nil
}

// clientIsGone implements http.gone().
func clientIsGone(c *Call, _ *hostcall.Call) (any, error) { return c.Answer.Client.Err() != nil, nil }

// watchClient implements the event http.watch(), which occurs when the client disconnects. From this call on, the request
// outlives its client, if the program has declared that or its background work.
func watchClient(c *Call, _ *hostcall.Call) (any, error) {
	if c.Outlive != nil {
		c.Outlive()
	}
	client := c.Answer.Client
	return hostcall.Event(func() <-chan struct{} {
		switch {
		case client == nil:
			return make(chan struct{})
		case client.Err() == nil:
			return client.Gone()
		}
		return nil
	}), nil
}

// noteLostTimers implements http.lostTimers(), which says that the request ends before its timers are due.
func noteLostTimers(c *Call, _ *hostcall.Call) (any, error) {
	if c.config.OnLostTimers != nil {
		c.config.OnLostTimers()
	}
	return nil, nil
}
