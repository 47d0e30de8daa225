package group

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Most kinds of storage live only in cell 0. These shorthands let them name it by its function. The rules and ReplicaOf also
// recognize the name of a further cell, which would otherwise pass as a removed function without any rules.

// Primary is Key.Primary for cell 0.
func Primary(v *perigee.View, function string) (*perigee.Primary, error) {
	return Main(function).Primary(v)
}

// LatestPrimary is Key.LatestPrimary for cell 0.
func LatestPrimary(v *perigee.View, function string) *perigee.Primary {
	return Main(function).LatestPrimary(v)
}

// Allows is Key.Allows for cell 0.
func Allows(v *perigee.View, function string, node perigee.NodeClaims) error {
	return KeyNamed(function).Allows(v, node)
}

// MayStore is Key.MayStore for cell 0.
func MayStore(v *perigee.View, function string, node perigee.NodeClaims) (rule string, ok bool) {
	return KeyNamed(function).MayStore(v, node)
}

// MayHandle is Key.MayHandle for cell 0.
func MayHandle(v *perigee.View, function string, node perigee.NodeClaims) (rule string, ok bool) {
	return KeyNamed(function).MayHandle(v, node)
}

// ReplicaOf is CellReplica for cell 0.
func (s *Service) ReplicaOf(v *perigee.View, function string) *replica.Group {
	return s.CellReplica(v, KeyNamed(function))
}

// Leads is LeadsCell for cell 0.
func (s *Service) Leads(function string) bool { return s.LeadsCell(Main(function)) }

// Fetch is FetchCell for cell 0.
func (s *Service) Fetch(ctx context.Context, function, path string, request []byte, local func() ([]byte, error)) ([]byte, error) {
	return s.FetchCell(ctx, Main(function), path, request, local)
}

// LinkToPrimary is LinkToCell for cell 0.
func (s *Service) LinkToPrimary(function string) (link http.RoundTripper, isCurrent func() bool) {
	return s.LinkToCell(Main(function))
}
