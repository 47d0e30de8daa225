package group

import (
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
)

// A member would stop at a command that it does not know. The first command of a store.Extension therefore waits until all
// members support it, and afterwards no other node becomes a member or a read replica.

var extensionFeatures = []struct {
	extension store.Extension
	feature   feature.Feature
	name      string
}{
	{store.Cells | store.Owners, feature.Cells, "cells of Durable Objects"},
	{store.Objects, feature.Objects, "Durable Objects"}, // before Databases, which they use too
	{store.Databases, feature.Databases, "SQL databases"},
	{store.Blobs, feature.Blobs, "blob stores"},
	{store.Undo, feature.UndoPoints, "undo points and history limits"},
	{store.SigningKeys, feature.SignedURLs, "signed URLs"},
}

// unsupportedExtension names an extension that a node's release lacks, or returns "". p may be nil.
func unsupportedExtension(p *perigee.Peer, set store.Extension) string {
	for _, e := range extensionFeatures {
		if set&e.extension != 0 && (p == nil || !supports(p, e.feature)) {
			return e.name
		}
	}
	return ""
}

// checkExtensions returns an error if a member cannot apply a command with extensions that the group has not used yet.
func (s *Service) checkExtensions(key Key, status replica.Status, set store.Extension) error {
	for _, m := range status.Members {
		if name := unsupportedExtension(s.cfg.View().Observed.Nodes[m.Node], set&^status.Settings.Uses); name != "" && m.Node != s.cfg.Self.ID {
			if !status.IsLeader { // a replica that is starting has not read its settings yet
				return replica.ErrNotProposed
			}
			return Errorf(http.StatusServiceUnavailable, "%s need a newer release on %s, which has a replica of the state of %s: upgrade that node", name, m.Node, key)
		}
	}
	return nil
}

// extensionsOf returns the extensions that this node's replica of a function's state uses.
func (s *Service) extensionsOf(v *perigee.View, key Key) store.Extension {
	if g := s.CellReplica(v, key); g != nil {
		return g.Status().Settings.Uses
	}
	return 0
}
