package group

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// AsideCopy is a copy of a function's state that another one has superseded. Unless it is redundant, an operator decides its fate.
type AsideCopy struct {
	Function string       `json:"function"`
	ID       string       `json:"id"` // unique on its node
	Since    time.Time    `json:"since"`
	Note     replica.Note `json:"note,omitzero"`
	Rule     string       `json:"rule,omitempty"` // the placement rule that no longer allows it on its node
	// Revision is set if the live revision would expire values of the copy early, and this one would not.
	Revision perigee.RevisionID `json:"revision,omitempty"`
}

// AsideID returns the AsideCopy.ID of a database.
func AsideID(s replica.Stored) string { return strconv.FormatInt(s.Since.UnixNano(), 36) }

// setAsideCopies returns the unused copies that are intact.
func setAsideCopies(st *Storage, function string) []replica.Stored {
	return slices.DeleteFunc(unusedCopies(st, function), func(s replica.Stored) bool { return s.Damaged })
}

// damagedCopies returns the unused copies that are damaged, and that nothing has replaced.
func damagedCopies(st *Storage, function string) []replica.Stored {
	return slices.DeleteFunc(unusedCopies(st, function), func(s replica.Stored) bool { return !s.Damaged || s.Note().Replaced })
}

// unusedCopies returns a function's databases that are out of service, oldest first. If function is "", it returns those of
// all functions.
func unusedCopies(st *Storage, function string) []replica.Stored {
	if st == nil {
		return nil
	}

	unused, _ := st.Replicas.Unused() // Run logs this error
	return slices.DeleteFunc(unused, func(s replica.Stored) bool { return function != "" && s.Name != function })
}

func (s *Service) asideCopies(v *perigee.View, st *Storage, function string) (list []AsideCopy) {
	for _, stored := range setAsideCopies(st, "") {
		if !KeyNamed(stored.Name).isSelectedBy(function) || s.isRedundant(v, stored) { // maintenance deletes the latter
			continue
		}
		c := AsideCopy{Function: stored.Name, ID: AsideID(stored), Since: stored.Since, Note: stored.Note()}
		if rule, allowed := KeyNamed(stored.Name).MayStore(v, s.cfg.Self); !allowed {
			c.Rule = rule
		}
		c.Revision = preservingRevision(v.Desired.Functions[stored.Name], stored)
		list = append(list, c)
	}
	return list
}

// Describe explains a copy on a node and its remedies. origin is that of the group in service. critical is set if the copy
// has writes that this group lacks.
func (c AsideCopy) Describe(node perigee.NodeID, origin replica.Origin) (text string, critical bool) {
	text = fmt.Sprintf("%s has set-aside state of %s", node, c.Function)
	switch critical = c.Note.HasOwnWrites(origin); {
	case critical:
		text += " with acknowledged writes that may be nowhere else"
	case c.Note.Group == 0, c.Note.Group != origin.Group && !c.Note.Forked: // a group without writes can have inherited the only copy
		text += ", whose writes may be nowhere else"
	case origin.Restored && c.Note.Group == origin.Group:
		text += ", which a restore has replaced"
	default:
		text += ", which is only an older copy"
	}
	target := fmt.Sprintf("%s %s/%s", c.Function, node, c.ID)
	if c.Rule != "" {
		return fmt.Sprintf("%s, and its placement no longer allows it there (%s): save what you need with `perigee state export --id`, then delete it with `perigee state discard %s`", text, c.Rule, target), critical
	}
	flag := ""
	if c.Revision != "" {
		flag = " --revision " + string(c.Revision)
	}
	return fmt.Sprintf("%s: save what you need with `perigee state export --id` and delete it with `perigee state discard %s`, or put it back into service with `perigee state reinstate %[2]s%[3]s`", text, target, flag), critical
}

func (s *Service) findAside(ctx context.Context, key Key, id string) (*Storage, replica.Stored, error) {
	st, err := s.AwaitStorage(ctx)
	if err != nil {
		return nil, replica.Stored{}, err
	}
	for _, stored := range setAsideCopies(st, key.String()) {
		if stored.Name == key.String() && AsideID(stored) == id {
			return st, stored, nil
		}
	}
	return nil, replica.Stored{}, fmt.Errorf("%s has no set-aside copy %.40q: `perigee state ls %s` lists them", s.cfg.Self.ID, id, key)
}

// Discard deletes a set-aside copy on this node. The last copy of cell 0 from a time takes those of its cells with it.
func (s *Service) Discard(ctx context.Context, key Key, id string) error {
	st, stored, err := s.findAside(ctx, key, id)
	var era int64
	if err == nil {
		era = stored.Note().Era
		err = st.Replicas.DeleteUnused(stored)
	}
	if err != nil {
		return fmt.Errorf("discard set-aside state of %s: %w", key, err)
	}
	s.log.Warn("an operator has deleted set-aside state", "function", key.String(), "copy", id)
	if key.Cell != 0 || era == 0 {
		return nil
	}
	return s.cells.discardCells(ctx, key.Function, era)
}

// Reinstate puts a set-aside copy on this node back into service, with this node as the primary. The replicas of the
// state that it replaces are set aside in turn. A copy of cell 0 brings back the cells that were set aside with it. If ctx
// names a revision, the data is on hold until that is live.
func (s *Service) Reinstate(ctx context.Context, key Key, id string) error {
	st, stored, err := s.findAside(ctx, key, id)
	var era int64
	if err == nil {
		era = stored.Note().Era
		err = s.reinstate(ctx, st, key, stored)
	}
	if err != nil {
		return fmt.Errorf("reinstate set-aside state of %s: %w", key, err)
	}
	s.log.Warn("an operator has reinstated set-aside state", "function", key.String(), "copy", id)
	s.AnnounceNewGroup(ctx, key)
	if key.Cell != 0 || era == 0 {
		return nil
	}
	return s.cells.reinstateCells(context.WithoutCancel(ctx), key.Function, era)
}

func (s *Service) reinstate(ctx context.Context, st *Storage, key Key, stored replica.Stored) error {
	fn := s.cfg.View().Desired.Functions[key.Function]
	if fn == nil {
		return errors.New("the function was removed: deploy it again first")
	}
	if rule, ok := key.MayStore(s.cfg.View(), s.cfg.Self); !ok {
		return fmt.Errorf("node %s may not store this state (%s): use `perigee state export --id` and `perigee state import`", s.cfg.Self.ID, rule)
	}
	if key.IsDormant(s.cfg.View()) { // a promotion may have left it empty
		if err := s.cells.EnsureDirectory(ctx, key); err != nil {
			return err
		}
	}
	if !key.isReady(s.cfg.View()) {
		return fmt.Errorf("%s no longer has this cell: reinstate the state of %[1]s from the same time first", key.Function)
	}
	if err := s.cfg.Full(); err != nil {
		return err
	}
	db := store.Open(stored.Dir)
	err := key.checkConfined(s.cfg.View(), db)
	db.Close()
	if err != nil {
		return err
	}
	generation, restore := s.nextGeneration(st, key), s.newRestore(ctx, key)
	keep := key.meetsLiveCells(s.cfg.View(), stored.Note().Era) || expiresUnder(revisionAfter(fn, restore), stored)
	_, err = st.Replicas.Reinstate(stored, newGroupID(generation), generation, replica.ReinstateOptions{KeepOriginal: keep, Restore: restore})
	return err
}

// meetsLiveCells reports whether a copy from an era would be reinstated beside cells that have carried on without it. Its
// version of any object that they serve is then deleted, so the original must stay for an export.
func (key Key) meetsLiveCells(v *perigee.View, era int64) bool {
	if !hasHadCells(v, key.Function) {
		return false
	}

	isPresentEra := era == sinceOf(registryOf(v, key.Function))
	return isPresentEra || (key.Cell != 0 && !key.AwaitsRestore(v))
}

func (s *Service) serveDiscard(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return respondWithOutcome(r, s.Discard(r.Context(), KeyIn(r), r.PathValue("id")))
}

func (s *Service) serveReinstate(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	group, _ := strconv.ParseUint(r.URL.Query().Get("group"), 10, 64) // only reinstateCell sends it
	ctx := WithRevision(r.Context(), perigee.RevisionID(r.URL.Query().Get("revision")))
	return respondWithOutcome(r, s.cells.reinstateAfter(ctx, KeyIn(r), r.PathValue("id"), group))
}

// isRedundant reports whether a set-aside copy has no write that this node's replica lacks, after a promotion or a new group ID.
func (s *Service) isRedundant(v *perigee.View, stored replica.Stored) bool {
	g := s.CellReplica(v, KeyNamed(stored.Name))
	if g == nil || stored.Damaged {
		return false
	}
	origin, note := g.Status().Origin, stored.Note()
	wasRenumbered := origin.Complete && note.Group == origin.Group && !note.HasOwnWrites(origin)
	return wasRenumbered || (note.IsContainedIn(origin) && !listsLostCell(v, stored))
}

// listsLostCell reports whether a copy of cell 0 may have a cell that the promoted replica never heard of. That cell is set aside
// too, and only reinstating this copy brings it back.
func listsLostCell(v *perigee.View, stored replica.Stored) bool {
	key := KeyNamed(stored.Name)
	if key.Cell != 0 || stored.Note().Era == 0 {
		return false
	}

	db := store.Open(stored.Dir)
	defer db.Close()
	var cells []perigee.Cell
	err := db.View(func(tx *store.Tx) error { cells = tx.Settings().Cells.Ready(); return nil })

	return err != nil || slices.ContainsFunc(cells, func(c perigee.Cell) bool {
		present, ok := registryOf(v, key.Function).Find(c.Number)
		return !ok || present.Group != c.Group // its number may have been taken again
	})
}
