package store

import (
	"cmp"
	"errors"
	"io"
	"time"
)

// The operations on Durable Objects, besides those on their pages.
const (
	OpRetryAlarm       OpKind = 40 // count a failed attempt at the alarm of the object Bucket, if its token is still Delta
	OpDeclareNamespace OpKind = 41 // mark the namespace Bucket as declared
	OpRetireNamespace  OpKind = 42 // mark it as no longer declared
	OpDropNamespace    OpKind = 43 // delete it with its objects
)

// TooManyObjects is the failure of a commit that would exceed MaxObjects.
const TooManyObjects Failure = 7

const (
	// MaxAlarmRetries is how often a failed alarm is repeated.
	MaxAlarmRetries = 6
	// firstAlarmRetry is the delay before the first retry. It doubles with each one.
	firstAlarmRetry = 2 * time.Second
)

type objectExtension struct{}

var objectLayout = layout{
	bit:     Objects,
	firstOp: OpRetryAlarm,
	lastOp:  OpDropNamespace,
	schema:  objectSchema,
	tables:  []table{{24, "namespaces", 9}, {25, "objects", 7}, {26, "free_databases", 1}},
}

func (objectExtension) layout() *layout      { return &objectLayout }
func (objectExtension) grows(*Op) bool       { return false }
func (objectExtension) isUserWrite(*Op) bool { return false }

func (objectExtension) validate(op *Op) error {
	if _, _, ok := ParseObjectDatabase(op.Bucket); op.Bucket == "" || (op.Kind == OpRetryAlarm && !ok) {
		return errors.New("an operation names no object or namespace")
	}
	return nil
}

func (objectExtension) size(tx *Tx) int64 {
	return tx.queryInt("SELECT sum(bytes + history_bytes) FROM namespaces")
}

func (objectExtension) apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure) {
	switch op.Kind {
	case OpRetryAlarm:
		tx.retryAlarm(tx.Database(op.Bucket), op.Delta, now)
	case OpDeclareNamespace:
		tx.exec("UPDATE namespaces SET removed = 0 WHERE name = ?", op.Bucket)
	case OpRetireNamespace:
		tx.exec("UPDATE namespaces SET removed = ? WHERE name = ?", now.UnixMilli(), op.Bucket)
	case OpDropNamespace: // sweep deletes the objects, a few at a time
		tx.noteDroppedNamespace()
		tx.exec("UPDATE namespaces SET name = NULL, removed = ? WHERE name = ?", now.UnixMilli(), op.Bucket)
	}
	return OpResult{}, Succeeded
}

func (tx *Tx) retryAlarm(d *Database, token int64, now time.Time) {
	before := tx.ObjectDetails(d)
	if before.Due.IsZero() || before.Alarm.Token != token {
		return
	}
	after := before
	if after.Retries, after.Due = before.Retries+1, now.Add(firstAlarmRetry<<before.Retries); after.Retries > MaxAlarmRetries {
		after = ObjectDetails{ID: before.ID, Name: before.Name}
	}
	tx.setObjectDetails(d.object, before, after)
	tx.deleteIfEmpty(d, now)
}

// resetObject replaces an object's database d, which may be nil, with an empty one. The object keeps its details.
func (tx *Tx) resetObject(d *Database, op *Op, now time.Time) (*Database, Failure) {
	tx.use(Objects)
	if op.Pages.keepsObject() && tx.hasMaxObjects() {
		return nil, TooManyObjects
	}
	key := tx.createObjectKey(op.Bucket, now)
	tx.setEmptySince(key, time.Time{})
	if d != nil {
		tx.dropObjectDatabase(d, now, tidyBytes)
	}
	return tx.CreateDatabase(Database{object: key, Version: op.Pages.Base, Created: now, Modified: now}), Succeeded
}

func (tx *Tx) hasMaxObjects() bool {
	return tx.queryInt("SELECT min(id) FROM free_databases") == 0 && tx.queryInt("SELECT max(id) FROM databases") >= MaxObjects
}

// keepsObject reports whether a change gives an object pages or an alarm.
func (c *PageChange) keepsObject() bool { return c.Pages > 0 || (c.Alarm != nil && c.Alarm.Time != 0) }

// commitObject applies the parts of OpCommitPages that only objects have, after the database was saved.
func (tx *Tx) commitObject(d *Database, op *Op, now time.Time) {
	c := op.Pages
	if c.Alarm != nil || c.Reset || c.Staged > 0 {
		before := tx.ObjectDetails(d)
		after := before
		after.Name = cmp.Or(op.Key, before.Name)
		if c.Alarm != nil {
			after.Alarm, after.Retries, after.Due = *c.Alarm, 0, c.Alarm.At()
		}
		tx.setObjectDetails(d.object, before, after)
	}
	tx.deleteIfEmpty(d, now)
}

// deleteIfEmpty deletes an object that has neither pages nor an alarm.
func (tx *Tx) deleteIfEmpty(d *Database, now time.Time) {
	hasPages := d.Pages != 0 || d.staged != 0
	if d.object != nil && !hasPages && tx.ObjectDetails(d).Due.IsZero() {
		tx.setEmptySince(d.object, now)
		tx.deleteObject(d, now, tidyBytes)
	}
}

func (tx *Tx) deleteObject(d *Database, now time.Time, budget int) int {
	tx.setObjectDetails(d.object, tx.ObjectDetails(d), ObjectDetails{})
	return tx.dropObjectDatabase(d, now, budget)
}

// dropObjectDatabase deletes as many rows as a budget allows, and leaves the others to sweep. It returns the remaining budget.
func (tx *Tx) dropObjectDatabase(d *Database, now time.Time, budget int) int {
	tx.countObject(d, -1, 0, 0)
	d.erasing = tx.isTenant(d.object)
	d.object, d.dropped = nil, true
	if budget = tx.deleteDatabase(d, budget); budget <= 0 {
		tx.exec("UPDATE databases SET name = NULL, due = ?, erasing = ? WHERE id = ?", now.UnixMilli(), d.erasing, d.id)
	}
	return budget
}

func (objectExtension) nextSweep(tx *Tx) time.Time {
	return timeAt(tx.queryInt("SELECT min(removed) FROM namespaces WHERE name IS NULL"))
}

func (objectExtension) sweep(tx *Tx, now time.Time) {
	n := &Namespace{id: tx.queryInt("SELECT min(id) FROM namespaces WHERE name IS NULL")}
	for budget := tx.sweepOwners(n.id, now, 2*tidyBytes); n.id != 0 && budget > 0; budget -= PageSize {
		var d *Database
		for d = range tx.Objects(n, nil) {
			break
		}
		if d == nil {
			tx.exec("DELETE FROM namespaces WHERE id = ?", n.id)
			if tx.uses(Undo) {
				tx.exec("DELETE FROM history_limits WHERE db = ?", -n.id)
			}
			tx.deletedData = true
			return
		}
		budget = tx.deleteObject(d, now, budget)
	}
}

// salvage keeps the objects whose rows are readable, like SQL databases. It counts each object that is missing or incomplete.
func (objectExtension) salvage(from, to *DB) (lost int, err error) {
	var sources []*Namespace
	if err := from.View(func(tx *Tx) error { sources = tx.namespaceRows(); return nil }); err != nil {
		return 0, err
	}
	s := objectSalvage{from: from, targets: map[int64]*Namespace{}, whole: map[int64]int64{}}
	if err := to.Update(NoSync, func(tx *Tx) error {
		for _, n := range sources {
			s.targets[n.id] = tx.createNamespace(*n)
		}
		return nil
	}); err != nil {
		return 0, err
	}
	if err := to.Load(s.step); err != nil {
		return 0, err
	}
	for _, n := range sources {
		missing := int(n.Objects - s.whole[n.id])
		lost += missing
		if missing > 0 {
			err = errors.Join(err, to.noteLoss(Loss{Objects, n.Name, missing}))
		}
	}
	return lost, err
}

// objectSalvage walks the table databases without an index.
type objectSalvage struct {
	from    *DB
	targets map[int64]*Namespace // by the ID in from
	whole   map[int64]int64      // likewise: the objects that have lost nothing

	lastID  int64
	gap     int64 // the rows that were unreadable in a row
	current *pageSalvage
}

func (s *objectSalvage) step(tx *Tx) (size int, err error) {
	if s.current == nil {
		return 0, s.nextObject(tx)
	}
	if size, err = s.current.step(tx); err != io.EOF {
		return size, err
	}
	if s.current.lost == 0 {
		s.whole[namespaceOf(s.current.source.object)]++
	}
	s.current = nil
	return 0, nil
}

func (s *objectSalvage) nextObject(tx *Tx) error {
	var source *Database
	err := s.from.View(func(tx *Tx) error {
		for row := range tx.query(selectDatabases+"WHERE id > ? ORDER BY id LIMIT 1", s.lastID) {
			source = scanDatabase(row)
		}
		return nil
	})
	switch {
	case errors.Is(err, ErrDamaged) && s.lastID < MaxObjects:
		s.lastID, s.gap = s.lastID+1+s.gap/64, s.gap+1 // the damage may have no end, so the steps grow
		return nil
	case err != nil && !errors.Is(err, ErrDamaged):
		return err
	case err != nil || source == nil:
		return io.EOF
	}
	s.lastID, s.gap = source.id, 0
	if source.object == nil || s.targets[namespaceOf(source.object)] == nil {
		return nil
	}
	var details ObjectDetails
	current := &pageSalvage{from: s.from, source: source}
	if err := s.from.View(func(tx *Tx) error { details = tx.ObjectDetails(source); return nil }); errors.Is(err, ErrDamaged) {
		details, current.lost = ObjectDetails{}, 1
	} else if err != nil {
		return err
	}
	target := *source
	target.object = s.targets[namespaceOf(source.object)].key(ObjectID(source.object[namespaceBytes:]))
	current.target, s.current = tx.CreateDatabase(target), current
	tx.setObjectDetails(target.object, ObjectDetails{ID: details.ID}, details)
	return nil
}
