package kv

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

func findCopied(c *perigee.CopiedState, name storeName) *perigee.KeptStore {
	for i, k := range c.Stores {
		if name == (storeName{k.Kind, k.Bucket}) {
			return &c.Stores[i]
		}
	}
	return nil
}

// addCopied sums up the parts of a namespace.
func addCopied(c *perigee.CopiedState, k perigee.KeptStore) {
	total := findCopied(c, storeName{k.Kind, k.Bucket})
	if total == nil {
		c.Stores = append(c.Stores, k)
		return
	}
	total.Keys += k.Keys
	total.Bytes += k.Bytes
}

// provenanceRecord is the name under which a preview's database stores its provenance.
const provenanceRecord = "copied from"

// provenance says where a preview's data came from. It is stored with the data, which outlasts a failed deploy.
type provenance struct {
	Function string         `json:"function"`
	Rules    perigee.Policy `json:"rules"` // the source's rules at that time, which apply once the source is removed
	Time     int64          `json:"time"`  // the creation time of the copied stores, in Unix milliseconds
}

// CopyToPreview gives a preview that is about to be deployed with the manifest m a copy of another function's data, as of one
// moment in each cell. This node becomes its primary. Queues, alarms, Workflows and the progress of triggers are left out, so
// that no work is done twice. So are the databases of tenants, because an erasure would not reach their copies.
func (s *Service) CopyToPreview(ctx context.Context, source string, m *perigee.Manifest) (copied perigee.CopiedState, err error) {
	st, err := s.groups.AwaitStorage(ctx)
	if err != nil {
		return copied, err
	}
	if _, err := s.checkCopy(source, m); err != nil {
		return copied, err
	}

	if (len(m.Workflows) > 0 || m.HasTenants()) && len(s.ownStores(m)) == 0 {
		return copied, nil // it has only stores that start empty
	}

	staged := &stagedCells{service: s, storage: st}
	defer staged.discard()
	if copied.LeftOut, err = staged.load(ctx, source); err != nil {
		return copied, err
	}

	// The View may have changed while the data was loaded.
	rules, err := s.checkCopy(source, m)
	if err != nil {
		return copied, err
	}

	now := time.Now()
	for _, cell := range slices.Backward(staged.cells) { // cell 0 needs the stores of all others
		err := cell.db.Update(store.NoSync, func(tx *store.Tx) error {
			err := s.keepDeclared(tx, source, m, &copied)
			tx.Detach(now)
			old := tx.Settings()
			tx.SetSettings(store.Settings{
				Number:  old.Number,
				Chooser: store.ChosenAutomatically,
				Cell:    old.Cell,
				Cells:   s.placeableCells(old.Cells, m),
			})
			if cell.key.Cell == 0 {
				setProvenance(tx, provenance{Function: source, Rules: *rules}, copied.Stores)
			}
			renew(tx, now)
			return err
		})
		if err == nil {
			err = cell.db.PurgeDropped()
		}
		if err != nil {
			return copied, err
		}
	}

	if len(copied.Stores) == 0 {
		return copied, fmt.Errorf("the preview declares none of the stores that %s has on the nodes: use the names in `perigee state ls %[1]s`", source)
	}
	for name := range s.ownStores(m) {
		if findCopied(&copied, name) == nil {
			copied.Empty = append(copied.Empty, name.String())
		}
	}
	slices.Sort(copied.Empty)

	return copied, staged.install(ctx, m.Name)
}

// placeableCells returns a registry without the jurisdictions in which a manifest allows no node. Calls to their objects fail
// for that reason, and their cells would prevent the deploy.
func (s *Service) placeableCells(r *perigee.CellRegistry, m *perigee.Manifest) *perigee.CellRegistry {
	if r == nil {
		return nil
	}
	v, kept := s.cfg.View(), r.With()
	kept.Cells = slices.DeleteFunc(kept.Cells, func(c perigee.Cell) bool {
		return !slices.ContainsFunc(v.Observed.ByID(), func(p *perigee.Peer) bool {
			_, within := group.Key{Function: m.Name, Cell: c.Number}.MayHandle(v, p.NodeClaims)
			_, allowed := placement.Allowed(&m.Placement, p.NodeClaims, v.Desired.Regions)
			return within && allowed && !v.Desired.Revoked[p.ID]
		})
	})
	return kept
}

// setProvenance also creates the namespaces that only other cells have, because the record ends with the stores beside it.
func setProvenance(tx *store.Tx, from provenance, stores []perigee.KeptStore) {
	tx.SetMeta(provenanceRecord, from)
	for _, k := range stores {
		if k.Kind == perigee.KindObjects {
			tx.EnsureNamespace(k.Bucket, time.Now())
		}
	}
}

// renew keeps the stores from being deleted as the remains of an ended preview.
func renew(tx *store.Tx, now time.Time) {
	tx.Renew(now)
	var from provenance
	if tx.Meta(provenanceRecord, &from) {
		from.Time = now.UnixMilli()
		tx.SetMeta(provenanceRecord, from)
	}
}

// mayBePreview reports whether a function has the name of a preview. The records cannot tell before its first deploy.
func mayBePreview(function string) bool {
	return strings.Contains(function, "-"+perigee.PreviewEnvironment+"-")
}

// checkCopy returns the source's placement if this node may copy its data to a preview.
func (s *Service) checkCopy(source string, m *perigee.Manifest) (*perigee.Policy, error) {
	v := s.cfg.View()
	from := v.Desired.Functions[source]
	switch {
	case !m.Environment.IsPreview() || !mayBePreview(m.Name):
		return nil, fmt.Errorf("%s is not a preview", m.Name)
	case v.Desired.Functions[m.Name] != nil:
		return nil, fmt.Errorf("%s is already deployed: remove it first with `perigee preview rm`", m.Name)
	case from == nil:
		return nil, fmt.Errorf("there is no function %.80s: `perigee ls` lists all functions", source)
	case group.LatestPrimary(v, source) == nil:
		return nil, fmt.Errorf("%s has no data on the nodes: see `perigee state ls %[1]s`", source)
	}
	if err := manifest.CheckKeepsTenants(&from.Live.Manifest, m); err != nil { // a catalog must not pass for an ordinary database
		return nil, err
	}
	if rule := placement.Loosens(&m.Placement, from.Policy(), v.Desired.Regions); rule != "" {
		return nil, fmt.Errorf("the data of %s is subject to %s: add that rule to the preview's placement", source, rule)
	}
	if rule, ok := placement.Allowed(&m.Placement, s.cfg.Self, v.Desired.Regions); !ok {
		return nil, fmt.Errorf("%s may not store the state of %s (%s)", s.cfg.Self.ID, m.Name, rule)
	}
	return from.Policy(), nil
}

// keepDeclared drops the stores that a manifest does not keep on the nodes, and adds the others to copied.
func (s *Service) keepDeclared(tx *store.Tx, source string, m *perigee.Manifest, copied *perigee.CopiedState) error {
	declared := s.ownStores(m)
	for _, k := range s.describeTx(source, tx) {
		if name := (storeName{k.Kind, k.Bucket}); declared[name] && k.Location == "" && k.Until.IsZero() {
			addCopied(copied, k)
			continue
		}
		now := time.Now()
		result := tx.Apply(1, &store.Command{ID: store.NewRequestID(now), Time: now.UnixMilli(), Ops: []store.Op{dropOp(k)}})
		if result.Failure != store.Succeeded {
			return fmt.Errorf("leave out %s: failure %d", Describe(k), result.Failure)
		}
	}
	return nil
}

// ownStores returns the stores that a manifest declares for its own function, and whether each is kept on the nodes. It leaves
// out the instances of Workflows, whose copies would repeat the effects of the originals, and the catalogs of tenants.
func (s *Service) ownStores(m *perigee.Manifest) map[storeName]bool {
	stores := map[storeName]bool{}
	for _, own := range manifest.OwnStores(m) {
		if _, isWorkflow := perigee.WorkflowOfClass(own.Stored); isWorkflow && own.Kind == manifest.Objects {
			continue
		}
		if own.Kind.Listed == perigee.KindSQL && m.SQL[own.Name].Many {
			continue
		}
		stores[storeName{own.Kind.Listed, own.Stored}] = own.External == "" || (own.External == perigee.StoreNATS && s.natsConfig.Local)
	}
	return stores
}

func dropOp(k perigee.KeptStore) store.Op {
	switch k.Kind {
	case perigee.KindSQL:
		return store.Op{Kind: store.OpDropDatabase, Bucket: k.Bucket}
	case perigee.KindBlob:
		return store.Op{Kind: store.OpBlobLifecycle, Bucket: k.Bucket, Blob: &store.BlobOp{Step: store.DropBlobStore}}
	case perigee.KindObjects:
		return store.Op{Kind: store.OpDropNamespace, Bucket: k.Bucket}
	}
	return store.Op{Kind: store.OpDrop, Bucket: k.Bucket}
}

// CheckCopiedData returns an error if a change of a function would let data from CopyToPreview leave the hard rules of its
// source. It asks the primary only if the change loosens a rule, or if the function is not deployed.
func (s *Service) CheckCopiedData(ctx context.Context, next *perigee.Function) error {
	if !mayBePreview(next.Name) {
		return nil
	}
	v := s.cfg.View()
	h, live := group.LatestPrimary(v, next.Name), v.Desired.Functions[next.Name]
	if h == nil || group.KeyNamed(next.Name).Lost(v) {
		return nil
	}
	if live != nil && placement.Loosens(next.Policy(), live.Policy(), v.Desired.Regions) == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, dumpPartTimeout)
	defer cancel()
	var from provenance
	body, err := s.groups.Fetch(ctx, next.Name, "/state/provenance/"+next.Name, nil, func() ([]byte, error) { return s.readProvenance(ctx, next.Name) })
	if err == nil {
		err = json.Unmarshal(body, &from)
	}
	if err != nil && group.Main(next.Name).IsGone(s.cfg.View()) { // its empty group was deleted meanwhile
		return nil
	}
	if err != nil {
		return fmt.Errorf("find out whether the preview has a copy of another environment's data: %w", err)
	}
	if source := v.Desired.Functions[from.Function]; source != nil {
		from.Rules = *source.Policy()
	}
	if rule := placement.Loosens(next.Policy(), &from.Rules, v.Desired.Regions); rule != "" {
		return fmt.Errorf("the preview has a copy of the data of %s, which is subject to %s: keep that rule, or delete the copy with `perigee preview rm`", from.Function, rule)
	}
	return nil
}

func (s *Service) serveProvenance(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.readProvenance(r.Context(), r.PathValue("function"))
	return group.Respond(r, http.StatusOK, http.Header{}, body), err
}

// readProvenance returns a provenance as JSON. It is zero once all copied stores have been deleted.
func (s *Service) readProvenance(ctx context.Context, function string) ([]byte, error) {
	if _, err := s.groups.AwaitStorage(ctx); err != nil {
		return nil, err
	}
	g := s.groups.ReplicaOf(s.cfg.View(), function)
	if g == nil {
		return nil, group.RetryLater("%s has no replica of the state of %s", s.cfg.Self.ID, function)
	}
	var from provenance
	err := g.View(func(tx *store.Tx) error {
		tx.Meta(provenanceRecord, &from)
		if !slices.ContainsFunc(s.describeTx(function, tx), func(k perigee.KeptStore) bool { return k.Since.UnixMilli() == from.Time }) {
			from = provenance{}
		}
		return nil
	})
	if err != nil {
		return nil, s.groups.StorageError(function, g, err)
	}
	return json.Marshal(from)
}
