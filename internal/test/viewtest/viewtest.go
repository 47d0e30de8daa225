// Package viewtest stands in for gossip in tests of the components that read a View.
package viewtest

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee"
)

// Shared is a View that all nodes of a test see at once. It is safe for concurrent use.
type Shared struct {
	mu       sync.Mutex // guards the fields below
	view     *perigee.View
	watchers []chan struct{}
}

// New returns a View with one function and no nodes.
func New(m perigee.Manifest) *Shared {
	return &Shared{view: &perigee.View{
		Desired: &perigee.Desired{
			Functions:     map[string]*perigee.Function{m.Name: {Name: m.Name, Live: &perigee.Revision{Manifest: m}}},
			Regions:       perigee.BuiltinRegions(),
			Primaries:     map[string][]*perigee.Primary{},
			CellPrimaries: map[perigee.CellKey][]*perigee.Primary{},
			DeletedGroups: map[string][]*perigee.Primary{},
			Revoked:       map[perigee.NodeID]bool{},
		},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}}
}

// Claims describes a node that is named for its region, such as fra or fra-1.
func Claims(id perigee.NodeID) perigee.NodeClaims {
	region, _, _ := strings.Cut(string(id), "-")
	return perigee.NodeClaims{ID: id, Region: perigee.Region(region)}
}

// AddNodes adds running nodes of a feature level, which are named for their regions.
func (s *Shared) AddNodes(level uint32, ids ...perigee.NodeID) {
	s.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		for _, id := range ids {
			o.Nodes[id] = &perigee.Peer{NodeClaims: Claims(id), State: perigee.NodeAlive, Row: perigee.Row{Manifests: level}}
		}
	})
}

// View returns the current View.
func (s *Shared) View() *perigee.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view
}

// Watch returns a channel that signals changes.
func (s *Shared) Watch(context.Context) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := make(chan struct{}, 1)
	s.watchers = append(s.watchers, c)
	return c
}

// Change replaces the View with an edited copy. edit may modify the maps of functions, homes, revocations and nodes.
func (s *Shared) Change(edit func(*perigee.Desired, *perigee.Observed)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d, o := *s.view.Desired, *s.view.Observed
	d.Functions, d.Primaries, d.Revoked, o.Nodes = maps.Clone(d.Functions), maps.Clone(d.Primaries), maps.Clone(d.Revoked), maps.Clone(o.Nodes)
	d.CellPrimaries, d.DeletedGroups = maps.Clone(d.CellPrimaries), maps.Clone(d.DeletedGroups)
	edit(&d, &o)
	s.view = &perigee.View{Desired: &d, Observed: &o}
	for _, c := range s.watchers {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// ChangePeer replaces a node with an edited copy.
func (s *Shared) ChangePeer(id perigee.NodeID, edit func(*perigee.Peer)) {
	s.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		o.Nodes[id] = new(*o.Nodes[id])
		edit(o.Nodes[id])
	})
}

// Claim records a node's claim to be a function's primary, or the marker of a deleted group.
func (s *Shared) Claim(function string, h *perigee.Primary) {
	s.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		claims := WithClaim(d.Primaries[function], h)
		if h.ClosedAt != 0 {
			d.DeletedGroups[function] = append([]*perigee.Primary{h}, d.DeletedGroups[function]...)
		}
		for _, marker := range d.DeletedGroups[function] {
			claims = slices.DeleteFunc(claims, func(c *perigee.Primary) bool { return c.Number <= marker.Number })
		}

		d.Primaries[function] = claims
		if len(claims) == 0 {
			delete(d.Primaries, function)
		}
	})
}

// ClaimCell is Claim for any of a function's groups.
func (s *Shared) ClaimCell(key perigee.CellKey, h *perigee.Primary) {
	if key.Cell == 0 {
		s.Claim(key.Function, h)
		return
	}
	s.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.CellPrimaries[key] = WithClaim(d.CellPrimaries[key], h)
	})
}

// AddCell records a cell that its anchor leads, without starting it. The function must have a primary.
func (s *Shared) AddCell(function string, c perigee.Cell) {
	h := *s.View().Desired.Primaries[function][0]
	c.Region = Claims(c.Anchor).Region
	h.Cells = h.Cells.With(c)
	s.Claim(function, &h)
	s.ClaimCell(perigee.CellKey{Function: function, Cell: c.Number}, &perigee.Primary{Node: c.Anchor, Number: h.Number})
}

// WithClaim returns the latest claim of each node, with the highest number first.
func WithClaim(claims []*perigee.Primary, h *perigee.Primary) []*perigee.Primary {
	claims = append(slices.DeleteFunc(slices.Clone(claims), func(o *perigee.Primary) bool { return o.Node == h.Node }), h)
	slices.SortStableFunc(claims, func(a, b *perigee.Primary) int {
		return cmp.Or(cmp.Compare(b.Number, a.Number), cmp.Compare(a.Node, b.Node))
	})
	return claims
}
