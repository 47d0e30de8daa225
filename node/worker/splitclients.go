package worker

import "github.com/perigee-edge/perigee"

const (
	// minClientsToLimit is the number of clients that a revision needs before one client's errors are limited. With
	// fewer, one client may be all the evidence there is, for example behind a proxy.
	minClientsToLimit = 5

	// errorsAlwaysCounted is well below the number of errors that can end a split.
	errorsAlwaysCounted = 2

	maxFailingClients = 256 // clients whose errors are tracked per revision and period
)

// errorsByClient counts one revision's errors by the hash of the client's key.
type errorsByClient map[uint64]uint64

func (e *errorsByClient) add(client uint64) {
	if *e == nil {
		*e = errorsByClient{}
	}
	if len(*e) < maxFailingClients || (*e)[client] > 0 {
		(*e)[client]++
	}
}

// limit removes from c the failed requests that the client with the most errors has beyond the next client's. A fault
// that affects several clients therefore keeps its weight, and a single crawler or monitor does not.
func (e errorsByClient) limit(c *perigee.RequestCounts) {
	var most, next uint64
	for _, n := range e {
		most, next = max(most, n), max(next, min(most, n))
	}
	excess := most - min(most, max(next, errorsAlwaysCounted))
	c.Requests, c.Errors = c.Requests-excess, c.Errors-excess
}
