package hostcall

import "context"

// pendingDNSQuery is a DNS query. Its goroutine has ended when close returns.
type pendingDNSQuery struct {
	cancel  context.CancelFunc
	done    chan struct{}
	records []string
	err     error
}

const (
	maxDNSQueriesPerRequest = 100
	maxHostNameBytes        = 255
	dnsQueryFuel            = 50_000
	dnsQueryMemoryBytes     = 64 << 10 // the largest DNS message
)

func (q *pendingDNSQuery) close(s *Session) {
	q.cancel()
	<-q.done
	s.Release(dnsQueryMemoryBytes)
}

func (c *Call) hostNameArg(i int) string {
	if len(c.Bytes(i)) > maxHostNameBytes {
		c.abortWithError(CodeRange, "the host name is longer than %d bytes", maxHostNameBytes)
	}
	return c.String(i)
}

// dnsQuery implements dns.query("IP", "SRV" or "TXT", name). It starts the query and returns a handle.
func dnsQuery(c *Call) (any, error) {
	s, recordType, name := c.session, c.String(0), c.hostNameArg(1)
	if s.host.Resolve == nil {
		return nil, Errorf("EACCES", "cannot look up %s: list it under outbound in perigee.toml", name)
	}
	s.dnsQueryCount++
	if s.dnsQueryCount > maxDNSQueriesPerRequest {
		return nil, Errorf("EMFILE", "one request may make at most %d DNS queries", maxDNSQueriesPerRequest)
	}
	c.Charge(dnsQueryFuel)
	if err := s.Reserve(dnsQueryMemoryBytes); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.Context())
	q := &pendingDNSQuery{cancel: cancel, done: make(chan struct{})}
	resolve := s.host.Resolve // Resume may replace s.host while the query runs.
	go func() {
		defer close(q.done)
		q.records, q.err = resolve(ctx, recordType, name)
	}()
	return s.addResource(q)
}

// doneChannelIfPending is an Event. It returns nil once the query has finished, and otherwise a channel to wait on.
func (q *pendingDNSQuery) doneChannelIfPending() <-chan struct{} {
	select {
	case <-q.done:
		return nil
	default:
		return q.done
	}
}

// dnsWait implements dns.wait(handle) and returns an Event.
func dnsWait(c *Call) (any, error) {
	return Event(resourceFromHandleArg[*pendingDNSQuery](c).doneChannelIfPending), nil
}

// dnsResult implements dns.result(handle). It returns the records, or null while the query is running.
func dnsResult(c *Call) (any, error) {
	q := resourceFromHandleArg[*pendingDNSQuery](c)
	if q.doneChannelIfPending() != nil {
		return nil, nil
	}
	return append([]string{}, q.records...), NetworkError(q.err)
}
