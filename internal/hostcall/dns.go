package hostcall

import "context"

// query is a DNS query. Its goroutine has ended when close returns.
type query struct {
	cancel  context.CancelFunc
	done    chan struct{}
	records []string
	err     error
}

const (
	maxQueries  = 100 // per request
	maxHostName = 255
	queryFuel   = 50_000
	queryMemory = 64 << 10 // the largest DNS message
)

func (q *query) close(s *Session) {
	q.cancel()
	<-q.done
	s.Release(queryMemory)
}

func (c *Call) hostName(i int) string {
	if len(c.Bytes(i)) > maxHostName {
		c.reject(CodeRange, "the host name is longer than %d bytes", maxHostName)
	}
	return c.String(i)
}

// dnsQuery implements dns.query("IP", "SRV" or "TXT", name). It starts the query and returns a handle.
func dnsQuery(c *Call) (any, error) {
	s, recordType, name := c.session, c.String(0), c.hostName(1)
	if s.host.Resolve == nil {
		return nil, Errorf("EACCES", "cannot look up %s: list it under outbound in perigee.toml", name)
	}
	if s.queries++; s.queries > maxQueries {
		return nil, Errorf("EMFILE", "one request may make at most %d DNS queries", maxQueries)
	}
	c.Charge(queryFuel)
	if err := s.Reserve(queryMemory); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.Context())
	q := &query{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(q.done)
		q.records, q.err = s.host.Resolve(ctx, recordType, name)
	}()
	return s.add(q)
}

// pending is the Event for the end of the query.
func (q *query) pending() <-chan struct{} {
	select {
	case <-q.done:
		return nil
	default:
		return q.done
	}
}

// dnsWait implements dns.wait(handle) and returns an Event.
func dnsWait(c *Call) (any, error) { return Event(resourceOf[*query](c).pending), nil }

// dnsResult implements dns.result(handle). It returns the records, or null while the query is running.
func dnsResult(c *Call) (any, error) {
	q := resourceOf[*query](c)
	if q.pending() != nil {
		return nil, nil
	}
	return append([]string{}, q.records...), NetworkError(q.err)
}
