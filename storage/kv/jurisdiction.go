package kv

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// Cell 0 stores the Durable Objects of a jurisdiction while the whole function resides there. Only that residency confines
// them, but they outlast the revision that had it: after a removal, after the deletion of their class, and in backups.

// CheckKeepsJurisdictions returns an error if making next live would let objects in cell 0 leave their jurisdiction. It works
// on any node, because the primary's answer names no object.
func (s *Service) CheckKeepsJurisdictions(ctx context.Context, next *perigee.Function) error {
	v := s.cfg.View()
	h, live := group.LatestPrimary(v, next.Name), v.Desired.Functions[next.Name]
	_, ended := v.Desired.EndedPreviews[next.Name]
	isEndedPreview := ended && live == nil
	if h == nil || isEndedPreview || group.KeyNamed(next.Name).Lost(v) {
		return nil
	}

	for _, j := range group.UnconfinedJurisdictions(v, next.Policy()) {
		if !mayHaveResidedIn(v, live, h, j) {
			continue
		}

		path := "/state/has-objects/" + next.Name + "?jurisdiction=" + j.String()
		answer, err := s.groups.Fetch(ctx, next.Name, path, nil, func() ([]byte, error) { return s.hasObjectsIn(ctx, next.Name, j) })
		switch {
		case err != nil && (declaresObjects(next.Live) || mayHaveObjects(live)): // other functions can be deployed during an outage
			return fmt.Errorf("the placement is not within %s, so check that no Durable Object or tenant has the jurisdiction %q: %w", j.Group(), j, err)
		case string(answer) == "true":
			return fmt.Errorf("a Durable Object or tenant at the primary of %s has the jurisdiction %q: keep placement.residency within %s until you have deleted all of them with `perigee objects rm` or `perigee sql drop`, or deploy under another name", next.Name, j, j.Group())
		}
	}
	return nil
}

// mayHaveResidedIn judges a removed function, for which live is nil, by the region of its primary.
func mayHaveResidedIn(v *perigee.View, live *perigee.Function, h *perigee.Primary, j objectid.Jurisdiction) bool {
	if live != nil {
		return manifest.ResidesIn(live.Policy(), j.Group(), v.Desired.Regions)
	}
	p := v.Observed.Nodes[h.Node]
	return p == nil || slices.Contains(v.Desired.Regions.Groups(p.Region), j.Group())
}

// mayHaveObjects takes nil for a removed function, whose revisions are unknown.
func mayHaveObjects(fn *perigee.Function) bool {
	return fn == nil || declaresObjects(fn.Live) || slices.ContainsFunc(fn.Kept, declaresObjects)
}

func declaresObjects(r *perigee.Revision) bool {
	return len(r.Manifest.Objects) > 0 || r.Manifest.HasTenants()
}

func (s *Service) serveHasObjects(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	j, err := objectid.ParseJurisdiction(r.URL.Query().Get("jurisdiction"))
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "%v", err)
	}
	body, err := s.hasObjectsIn(r.Context(), r.PathValue("function"), j)
	return group.Respond(r, http.StatusOK, http.Header{}, body), err
}

// hasObjectsIn runs on the primary, and answers "true" or "false".
func (s *Service) hasObjectsIn(ctx context.Context, function string, j objectid.Jurisdiction) (answer []byte, err error) {
	g, err := s.currentReplica(ctx, function)
	if err != nil {
		return nil, err
	}
	err = g.View(func(tx *store.Tx) error {
		answer = strconv.AppendBool(nil, tx.HasObjectIn(j))
		return nil
	})
	return answer, err
}
