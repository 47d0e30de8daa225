package gossip

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// Users and CI systems log in daily, and their tokens and redemptions are kept forever because they are needed to
// verify the keys' records. After ten years they make up nearly all of the state. The outcome of an old login can
// change only if an equally old record arrives. A node therefore archives old logins in a compressed table, which takes
// a tenth of the memory, and decodes them on demand. If such an old record does arrive, all logins are decoded and
// replayed (see set.unarchive). The snapshot keeps them uncompressed for other releases, such as the old binary after a
// failed upgrade.

const (
	loginArchiveAge   = 30 * 24 * time.Hour // age relative to the newest authorization record; ample time to replicate
	minArchiveRecords = 1000                // fewer records do not justify building or rebuilding a table
	maxCachedGrants   = 10_000              // enough for the authors of live records, without caching every listed token
)

// loginTable is an immutable archive of old logins. Each login is a deploy token and its single redemption, which was
// the key's only grant at the time. A nil table is empty.
type loginTable struct {
	until  record.HLC        // timestamp of the newest record
	size   int64             // uncompressed size of the records
	rows   []byte            // index with loginRow bytes per record, sorted by record ID
	packed []byte            // compressed records; see packer
	named  map[uint64]uint32 // index row by key ID of the token or of the redeeming user

	known sync.Map // cache of decoded grants by key ID
	count atomic.Int32
}

// An index row holds the record ID, the numeric key ID, the offset in packed, and the row number of the login's other
// record. The loginRedeem bit of the last field marks a redemption.
const (
	loginRow    = 32 + 8 + 4 + 4
	loginRedeem = 1 << 31
)

// login is a token and its redemption.
type login struct{ token, redeem *entry }

// newLoginTable returns a table that contains the logins in old and in more.
func newLoginTable(old *loginTable, more []login) *loginTable {
	t := &loginTable{until: old.last()}
	var p packer
	var rows [][loginRow]byte
	add := func(e *entry, flag uint32) {
		t.until = max(t.until, e.rec.HLC)
		t.size += int64(len(e.raw))
		number, _ := keyNumber(e.subject)
		var row [loginRow]byte
		copy(row[:], e.id[:])
		binary.BigEndian.PutUint64(row[32:], number)
		binary.BigEndian.PutUint32(row[40:], p.add(e.raw))
		binary.BigEndian.PutUint32(row[44:], uint32(len(rows)^1)|flag) // renumbered after sorting
		rows = append(rows, row)
	}
	for _, l := range append(old.logins(), more...) {
		add(l.token, 0)
		add(l.redeem, loginRedeem)
	}
	order := make([]int, len(rows)) // maps a sorted position to the original position
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return bytes.Compare(rows[a][:32], rows[b][:32]) })
	place := make([]uint32, len(rows))
	for to, from := range order {
		place[from] = uint32(to)
	}
	t.rows = make([]byte, 0, len(rows)*loginRow)
	for _, from := range order {
		row := rows[from]
		other := binary.BigEndian.Uint32(row[44:])
		binary.BigEndian.PutUint32(row[44:], place[other&^loginRedeem]|other&loginRedeem)
		t.rows = append(t.rows, row[:]...)
	}
	t.packed = p.out
	t.index()
	return t
}

// index builds the t.named lookup map from t.rows.
func (t *loginTable) index() {
	t.named = make(map[uint64]uint32, t.len())
	for row := range t.len() {
		t.named[binary.BigEndian.Uint64(t.rows[row*loginRow+32:])] = uint32(row)
	}
}

func (t *loginTable) len() int {
	if t == nil {
		return 0
	}
	return len(t.rows) / loginRow
}

func (t *loginTable) bytes() int64 {
	if t == nil {
		return 0
	}
	return t.size
}

func (t *loginTable) last() record.HLC {
	if t == nil {
		return 0
	}
	return t.until
}

func (t *loginTable) id(row int) perigee.Digest { return perigee.Digest(t.rows[row*loginRow:][:32]) }

func (t *loginTable) subject(row int) perigee.KeyID {
	return perigee.KeyID("k" + hex.EncodeToString(t.rows[row*loginRow+32:][:8]))
}

func (t *loginTable) raw(row int) []byte {
	return unpack(t.packed, int(binary.BigEndian.Uint32(t.rows[row*loginRow+40:])))
}

func (t *loginTable) counterpart(row int) (other int, isRedeem bool) {
	n := binary.BigEndian.Uint32(t.rows[row*loginRow+44:])
	return int(n &^ loginRedeem), n&loginRedeem != 0
}

// record returns the encoded record with the given ID, or nil.
func (t *loginTable) record(id perigee.Digest) []byte {
	if row, ok := t.find(id); ok {
		return t.raw(row)
	}
	return nil
}

func (t *loginTable) find(id perigee.Digest) (row int, ok bool) {
	row = sort.Search(t.len(), func(i int) bool { return bytes.Compare(t.rows[i*loginRow:][:32], id[:]) >= 0 })
	return row, row < t.len() && t.id(row) == id
}

// hasKey reports whether the table contains a token or a redemption for key.
func (t *loginTable) hasKey(key perigee.KeyID) bool {
	_, _, token := t.findByKey(key, false)
	_, _, person := t.findByKey(key, true)
	return token || person
}

// findByKey returns the index row of a key's token or redemption, and the row of the login's other record.
func (t *loginTable) findByKey(key perigee.KeyID, redeem bool) (row, other int, ok bool) {
	if t == nil {
		return 0, 0, false
	}
	number, ok := keyNumber(key)
	at, there := t.named[number]
	if !ok || !there {
		return 0, 0, false
	}
	other, isRedeem := t.counterpart(int(at))
	return int(at), other, isRedeem == redeem
}

// keyNumber parses a key ID as an integer.
func keyNumber(id perigee.KeyID) (n uint64, ok bool) {
	var b [8]byte
	if len(id) != 1+2*len(b) {
		return 0, false
	}
	_, err := hex.Decode(b[:], []byte(id[1:]))
	return binary.BigEndian.Uint64(b[:]), err == nil && id == perigee.KeyID("k"+hex.EncodeToString(b[:]))
}

// entry decodes a record without filling in its signer.
func (t *loginTable) entry(row int) *entry {
	e := &entry{id: t.id(row), raw: t.raw(row), subject: t.subject(row), sealed: true}
	var err error
	if e.rec, err = record.DecodeTrusted(e.raw); err == nil {
		e.body, err = e.rec.OpenTrusted()
	}
	if err != nil {
		panic(fmt.Sprintf("decode a login that this release packed: %v", err))
	}
	return e
}

// token returns the token with the given key ID, or nil.
func (t *loginTable) token(key perigee.KeyID) *tokenEntry {
	row, other, ok := t.findByKey(key, false)
	if !ok {
		return nil
	}
	e := t.entry(row)
	return &tokenEntry{entry: e, token: e.body.(*record.Token), all: []*entry{e}, redeemed: t.entry(other)}
}

// grants returns the permission that an archived login granted to key, or nil.
func (t *loginTable) grants(key perigee.KeyID) []grant {
	row, token, ok := t.findByKey(key, true)
	if !ok {
		return nil
	}
	if known, ok := t.known.Load(key); ok {
		return known.([]grant)
	}
	list := []grant{{
		public: slices.Clone(t.entry(row).body.(*record.Redeem).Public), as: deployer,
		scope: t.entry(token).body.(*record.Token).Scope, inForce: true,
	}}
	if t.count.Add(1) > maxCachedGrants {
		t.count.Store(0)
		t.known.Clear()
	}
	t.known.Store(key, list)
	return list
}

// keys returns the key IDs of all users if redeem is set, and of all tokens otherwise.
func (t *loginTable) keys(redeem bool) (ids []perigee.KeyID) {
	for row := range t.len() {
		if _, isRedeem := t.counterpart(row); isRedeem == redeem {
			ids = append(ids, t.subject(row))
		}
	}
	return ids
}

// logins decodes all logins, oldest first.
func (t *loginTable) logins() []login {
	list := make([]login, 0, t.len()/2)
	for row := range t.len() {
		if other, isRedeem := t.counterpart(row); !isRedeem {
			list = append(list, login{t.entry(row), t.entry(other)})
		}
	}
	slices.SortFunc(list, func(a, b login) int { return compareEntries(a.redeem, b.redeem) })
	return list
}

// encodedRecords returns all records, decompressed.
func (t *loginTable) encodedRecords() [][]byte {
	list := make([][]byte, t.len())
	parallel(len(list), func(row int) { list[row] = t.raw(row) })
	return list
}

// archiveLogins returns a table of the set's old logins. It reuses the current table if there are few to add.
func (s *recordSet) archiveLogins(auth *authority) *loginTable {
	if len(s.authRecords) < minArchiveRecords {
		return s.logins
	}
	uses := make(map[perigee.KeyID]int, len(s.authRecords)/2) // redemption count by token
	for _, e := range s.authRecords {
		if r, ok := e.body.(*record.Redeem); ok {
			uses[r.Token]++
		}
	}
	type member struct {
		epoch uint32
		id    perigee.NodeID
	}
	bound := map[member]bool{}
	about := map[perigee.KeyID]bool{}
	until := record.HLCAt(s.authRecords[len(s.authRecords)-1].rec.HLC.Time().Add(-loginArchiveAge))
	var more []login
	for _, e := range s.authRecords {
		r, ok := e.body.(*record.Redeem)
		if !ok || auth.verdicts[e.id] != nil {
			continue
		}
		if by := (member{e.rec.Epoch, e.signer.ID}); !bound[by] {
			bound[by] = true // not archived: the first redemption binds the signer's name to its key
			continue
		}
		t := auth.tokens[r.Token]
		if e.rec.HLC > until || t == nil || t.redeemed != e || t.token.Kind != record.TokenDeploy || len(t.all) > 1 || uses[r.Token] > 1 ||
			len(auth.grants[e.subject]) != 1 || about[r.Token] || about[e.subject] || r.Token == e.subject || s.logins.hasKey(r.Token) || s.logins.hasKey(e.subject) {
			continue
		}
		about[r.Token], about[e.subject] = true, true
		more = append(more, login{t.entry, e})
	}
	if 2*len(more) < max(minArchiveRecords, s.logins.len()/8) { // limits repacking to about eight times per login
		return s.logins
	}
	return newLoginTable(s.logins, more)
}

// attachArchive adds archived logins to a set that has none.
func (s *recordSet) attachArchive(t *loginTable) {
	if t == nil {
		return
	}
	s.logins = t
	s.bytes += t.size
	ids := make([]perigee.Digest, t.len(), t.len()+t.len()/4) // spare capacity for unarchived records
	for row := range ids {
		ids[row] = t.id(row)
	}
	s.tree.ids[0] = mergeSorted(ids, s.tree.ids[0])
	s.tree.rehash(map[int]bool{0: true})
}

// unarchive decodes the archived logins into ordinary entries.
func (s *recordSet) unarchive(p *parser) {
	entries := s.logins.parsed(p)
	for _, e := range entries {
		s.byID[e.id] = e
	}
	s.authRecords = append(s.authRecords, entries...)
	slices.SortFunc(s.authRecords, compareEntries)
	s.logins = nil
}

// parsed decodes all records and marks them as already verified.
func (t *loginTable) parsed(p *parser) []*entry {
	entries, errs, raws := make([]*entry, t.len()), make([]error, t.len()), t.encodedRecords()
	parallel(len(raws), func(i int) { entries[i], errs[i] = p.read(raws[i], true) })
	if err := errors.Join(errs...); err != nil {
		panic(fmt.Sprintf("read logins that this release packed: %v", err))
	}
	markProofsVerified(entries, nil)
	return entries
}

// unarchiveIfNeeded decodes and replays all logins if any entry could change the outcome of an archived one.
func (c *Core) unarchiveIfNeeded(entries []*entry) {
	if slices.ContainsFunc(entries, c.set.logins.invalidatedBy) {
		c.set.unarchive(c.parser)
		c.reduceAll(newAuthority(c.parser.currentEpoch().Genesis, c.set.authRecords, nil))
	}
}

// invalidatedBy reports whether e is a new authorization record that predates the newest archived login.
func (t *loginTable) invalidatedBy(e *entry) bool {
	if !e.isAuthRecord() || e.rec.HLC > t.last() {
		return false
	}
	_, settled := t.find(e.id)
	return !settled
}
