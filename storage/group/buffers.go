package group

import (
	"errors"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
)

// Buffers returns the node's budget for the arguments and results of all kinds of storage.
func (s *Service) Buffers() *buffers.Budget { return &s.buffers }

// receiveWithLease is receive within that budget. The calls of one node count as one request, because any of them may stay
// unread until another has been answered.
func (s *Service) receiveWithLease(r *http.Request, from perigee.NodeID, decode func(function, name string, r *http.Request) (*http.Response, error)) (*http.Response, error) {
	caller := buffers.Caller{Function: KeyIn(r).Function, Request: from, Forwarded: true}
	return s.buffers.Serve(r.Context(), caller, r, func(r *http.Request) (*http.Response, error) { return receive(r, decode) })
}

// BufferError converts buffers.ErrExhausted to a StatusError, and returns any other error unchanged.
func BufferError(err error) error {
	if errors.Is(err, buffers.ErrExhausted) {
		return Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	return err
}
