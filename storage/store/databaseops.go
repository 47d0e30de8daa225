package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee"
)

// A transaction of up to MaxDiffPages pages is one OpCommitPages. A larger one is first written by OpStagePages, where no
// reader sees it: changed pages go into an overlay, and added pages go beyond the end of the database. Its OpCommitPages
// publishes both, and OpTidyDatabase or OpSweep later merges the overlay. No single operation stalls the group for long.

// The operations on SQL databases. Op.Bucket is the name of the database.
const (
	OpStagePages        OpKind = 12 // write a part of a large transaction
	OpCommitPages       OpKind = 13 // change pages, publish the staged parts and raise the version
	OpTidyDatabase      OpKind = 14 // take a step towards deleting the staged parts and merging the overlay
	OpConfigureDatabase OpKind = 15 // set MaxSize to Limits.Size and mark the database as declared
	OpRetireDatabase    OpKind = 16 // mark the database as no longer declared
	OpDropDatabase      OpKind = 17 // delete the database
	OpEraseHistory      OpKind = 18 // make the present version the oldest one, and erase the history from the file
)

// VersionChanged is the failure of a PageChange that was computed for another state of the database.
const VersionChanged Failure = 6

// PageChange is the argument of OpStagePages and OpCommitPages.
type PageChange struct {
	Base   uint64 `cbor:"1,keyasint,omitempty"` // the version that Diff applies to; 0 for a database that does not exist
	Staged int    `cbor:"2,keyasint,omitempty"` // the number of parts of the transaction that precede this one
	Pages  uint32 `cbor:"3,keyasint,omitempty"` // the size after the commit; Diff must zero the pages that it cuts off
	Diff   Diff   `cbor:"4,keyasint,omitempty"` // its pages follow those of the earlier parts

	// Receipts identify the calls whose transactions a commit contains. They are kept like the IDs of commands.
	Receipts []RequestID `cbor:"5,keyasint,omitempty"`

	// NoHistory, which all parts of a transaction must agree on, saves the space for undoing it. Its commit ends the earlier
	// history. It belongs to the extension Undo.
	NoHistory bool `cbor:"8,keyasint,omitempty"`

	// The remaining fields are only for objects. Op.Key is the object's name, if it has one.

	// Reset makes the first part of a transaction replace the database with an empty one of the version Base. Nothing else
	// creates an object.
	Reset bool `cbor:"6,keyasint,omitempty"`
	// Alarm, unless it is nil, replaces the alarm in the commit.
	Alarm *Alarm `cbor:"7,keyasint,omitempty"`
	// Epoch is the Owner.Epoch in which the writer opened the object.
	Epoch uint64 `cbor:"9,keyasint,omitempty"`
}

type databaseExtension struct{}

var databaseLayout = layout{
	bit:     Databases,
	firstOp: OpStagePages,
	lastOp:  OpEraseHistory,
	schema:  databaseSchema,
	tables:  []table{{6, "databases", 17}, {7, "pages", 2}, {8, "changes", 5}},
}

func (databaseExtension) layout() *layout { return &databaseLayout }

func (databaseExtension) validate(op *Op) error {
	c := op.Pages
	namespace, _, object := ParseObjectDatabase(op.Bucket)
	_, isTenant := perigee.TenantsOfNamespace(namespace)
	validForObject := object && (op.Kind <= OpTidyDatabase || (isTenant && op.Kind == OpEraseHistory))

	switch {
	case op.Bucket == "" || (IsObject(op.Bucket) && !validForObject):
		return errors.New("an operation names no database")
	case op.Kind != OpStagePages && op.Kind != OpCommitPages:
		return nil
	case c == nil || !c.isValid(object):
		return errors.New("invalid change of pages")
	}
	return c.Diff.validate()
}

// isValid leaves the Diff to its own validate.
func (c *PageChange) isValid(forObject bool) bool {
	if c.Staged < 0 || c.Pages > MaxPages {
		return false
	}
	if !forObject {
		return !c.Reset && c.Alarm == nil
	}
	return !c.Reset || c.Staged == 0
}

func (databaseExtension) grows(op *Op) bool {
	return op.Kind == OpStagePages || op.Kind == OpCommitPages
}

func (databaseExtension) isUserWrite(op *Op) bool { return op.Kind == OpCommitPages }

func (databaseExtension) size(tx *Tx) int64 {
	const sum = "SELECT sum(pages * ? + history_bytes) FROM databases "
	return tx.queryInt(sum+notObjects, PageSize) + tx.queryInt(sum+"WHERE name IS NULL", PageSize)
}

// apply applies an operation to a SQL database, which may be that of a Durable Object.
func (e databaseExtension) apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure) {
	// An object can leave this cell and return within one Raft term, so its epoch decides whether the writer still owns
	// it.
	writesPages := e.grows(op)
	if writesPages && !tx.MayCommit(op.Bucket, op.Pages.Epoch) {
		return OpResult{}, NotOwner
	}

	d := tx.Database(op.Bucket)
	isMissingObject := d == nil && IsObject(op.Bucket) // only Reset creates an object
	if writesPages && op.Pages.Reset {
		var failure Failure
		if d, failure = tx.resetObject(d, op, now); failure != Succeeded {
			return OpResult{}, failure
		}
	} else if writesPages && (!op.Pages.follows(d, op.Kind) || isMissingObject) {
		return OpResult{}, VersionChanged
	}

	if isMissingObject && op.Kind == OpEraseHistory { // its history may have moved with it
		return OpResult{}, NotOwner
	}
	if d == nil {
		if !writesPages && op.Kind != OpConfigureDatabase { // there is nothing to tidy, retire, drop or erase
			return OpResult{}, Succeeded
		}
		d = tx.CreateDatabase(Database{Name: op.Bucket, Created: now, Modified: now})
	}

	switch op.Kind {
	case OpStagePages:
		tx.changePages(d, op.Pages, true, now)
		d.staged, d.stagedTime = d.staged+1, now
		// The writer may abandon the transaction.
		d.scheduleSweep(now.Add(stagedLifetime))
	case OpCommitPages:
		tx.commitPages(d, op.Pages, now)
	case OpTidyDatabase:
		if d.staged > 0 { // the staged pages belong to an abandoned transaction
			d.staged = discarding
		}
		tx.tidy(d, now, tidyBytes) // it also saves d
		return OpResult{}, Succeeded
	case OpConfigureDatabase:
		d.MaxSize, d.Removed = op.Limits.Size, time.Time{}
	case OpRetireDatabase:
		d.Removed = now
	case OpDropDatabase: // sweep deletes the rows, a few at a time
		tx.exec("UPDATE databases SET name = NULL WHERE id = ?", d.id)
		d.erasing = true // the file is erased once the rows are gone
		d.scheduleSweep(now)
	case OpEraseHistory:
		tx.forgetHistory(d, now)
		d.erasing = true
	}

	tx.saveDatabase(d)
	if d.object != nil && op.Kind == OpCommitPages {
		// This stores the object's name and alarm, and deletes the object if it is now empty.
		tx.commitObject(d, op, now)
	}
	return OpResult{}, Succeeded
}

// follows reports whether a change can be applied to a database, which may be nil.
func (c *PageChange) follows(d *Database, kind OpKind) bool {
	if d == nil {
		return c.Base == 0 && c.Staged == 0
	}
	return c.Base == d.Version && c.Staged == d.staged && !(kind == OpStagePages && d.merging)
}

func (tx *Tx) commitPages(d *Database, c *PageChange, now time.Time) {
	if c.Reset { // the history starts here
		for number, runs := range c.Diff.Pages() {
			page := zeroPage
			runs.Apply(page[:])
			tx.writePage(d, number, page[:])
		}
		d.Version, d.Oldest, d.Pages = d.Version+1, d.Version+1, c.Pages
		return
	}
	tx.changePages(d, c, false, now)
	tx.noteReplaced(d, now)
	for _, id := range c.Receipts {
		tx.exec("INSERT OR IGNORE INTO requests VALUES (?, ?)", id[:], []byte(emptyResult))
	}
	if len(c.Receipts) > 1 { // Apply expects about one ID per command
		tx.forgetRequests(now)
	}
	if d.staged > 0 && tx.firstOverlayRow(d) != 0 {
		d.merging = true
		d.scheduleSweep(now)
	}
	d.Version, d.Pages, d.Modified, d.staged = d.Version+1, c.Pages, now, 0
	if c.NoHistory {
		tx.forgetHistory(d, now)
	}
	limits := tx.HistoryLimits(d)
	d.scheduleSweep(now.Add(limits.Age + historySlack))
	if tx.historyExceeds(d, limits.Size) && tx.trimHistory(d, now, 2*tidyBytes) <= 0 {
		d.scheduleSweep(now)
	}
}

// emptyResult is the encoding of a Result without fields.
const emptyResult = "\xa0"

// HasReceipt reports whether a commit had a receipt. That is known for the RequestLifetime.
func (tx *Tx) HasReceipt(id RequestID) bool {
	return tx.queryInt("SELECT count(*) FROM requests WHERE id = ?", id[:]) > 0
}

// changePages applies a diff and adds it to the history.
func (tx *Tx) changePages(d *Database, c *PageChange, stage bool, now time.Time) {
	if c.NoHistory {
		tx.use(Undo)
	}
	var undo []byte
	page := make([]byte, PageSize)
	for number, runs := range c.Diff.Pages() {
		tx.ReadPage(d, number, page)
		runs.Apply(page)
		if stage && number < d.Pages {
			tx.writePageRow(d.overlayRow(number), page)
		} else {
			tx.writePage(d, number, page)
		}
		if number < d.Pages && !c.NoHistory {
			undo = append(binary.AppendUvarint(undo, uint64(number)), runs...)
		}
	}
	tx.exec("INSERT INTO changes VALUES (?, ?, ?, ?, ?)", d.changeRow(d.nextChange), d.Version+1, now.UnixMilli(), int64(d.Pages), undo)
	d.nextChange, d.HistoryBytes = d.nextChange+1, d.HistoryBytes+int64(len(undo))+entryOverhead
}

// salvage keeps the readable pages of each database, without its history. A lost page becomes zeros, which SQLite reports
// as corruption when a query needs the page.
func (databaseExtension) salvage(from, to *DB) (lost int, err error) {
	var sources []*Database
	if err := from.View(func(tx *Tx) error { sources = tx.Databases(); return nil }); err != nil {
		return 0, err
	}
	for _, source := range sources {
		s := pageSalvage{from: from, source: source}
		if err := to.Load(func(tx *Tx) (size int, err error) {
			if s.target == nil {
				s.target = tx.CreateDatabase(*source)
			}
			return s.step(tx)
		}); err != nil {
			return 0, err
		}
		if err := to.noteLoss(Loss{Databases, source.Name, s.lost}); err != nil {
			return 0, err
		}
		lost += s.lost
	}
	return lost, nil
}

// pageSalvage copies the readable pages of one database.
type pageSalvage struct {
	from           *DB
	source, target *Database
	next           uint32
	limit          uint32 // pages to read at once; 0 = the most
	lost           int
	buffer         []byte
}

// step is an argument of DB.Load.
func (s *pageSalvage) step(tx *Tx) (size int, err error) {
	count := min(cmp.Or(s.limit, MaxDiffPages), s.source.Pages-s.next)
	if count == 0 {
		return 0, io.EOF
	}
	if s.buffer == nil { // the first step is the largest
		s.buffer = make([]byte, count*PageSize)
	}
	switch err := s.from.View(func(tx *Tx) error {
		for i := range count {
			tx.ReadPage(s.source, s.next+i, s.buffer[i*PageSize:][:PageSize])
		}
		return nil
	}); {
	case errors.Is(err, ErrDamaged) && count > 1:
		s.limit = 1 // approach the damage one page at a time
		return 0, nil
	case errors.Is(err, ErrDamaged):
		s.next, s.lost = s.next+1, s.lost+1
		return 0, nil
	case err != nil:
		return 0, err
	}
	for i := range count {
		tx.ImportPage(s.target, s.next+i, s.buffer[i*PageSize:][:PageSize])
	}
	s.next, s.limit = s.next+count, min(2*s.limit, MaxDiffPages)
	return int(count) * PageSize, nil
}
