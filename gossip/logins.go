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
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Users and CI systems log in daily, and their tokens and redemptions are kept forever because they are needed to
// verify the keys' records. After ten years they make up nearly all of the state. The outcome of an old login can
// change only if an equally old record arrives. A node therefore archives old logins in a compressed table, which takes
// a tenth of the memory, and decodes them on demand. If such an old record does arrive, all logins are decoded and
// replayed (see recordSet.unarchiveLogins). The snapshot keeps them uncompressed for other releases, such as the old
// binary after a failed upgrade.

const (
	loginArchiveAge     = 30 * 24 * time.Hour // age at which a login is archived, measured from the newest authorization record; ample time to replicate
	minRecordsToArchive = 1000                // fewer records do not justify building or rebuilding a table
	maxCachedGrants     = 10_000              // enough for the authors of live records, without caching every listed token
)

// loginArchive is an immutable archive of old logins. Each login is a deploy token and its single redemption, which was
// the key's only grant at the time. A nil table is empty.
type loginArchive struct {
	latestTimestamp   record.HLC        // timestamp of the newest record
	uncompressedBytes int64             // uncompressed size of the records
	indexRows         []byte            // index with loginIndexRowSize bytes per record, sorted by record ID
	compressedRecords []byte            // compressed records; see deltaEncoder
	rowByKey          map[uint64]uint32 // index row by key ID of the token or of the redeeming user

	grantCache     sync.Map // cache of decoded grants by key ID
	grantCacheSize atomic.Int32
}

// An index row holds the record ID, the numeric key ID, the offset in compressed, and the row number of the login's
// other record. The indexRowRedemptionFlag bit of the last field marks a redemption.
const (
	loginIndexRowSize      = 32 + 8 + 4 + 4
	indexRowRedemptionFlag = 1 << 31
)

// archivedLogin is a token and its redemption.
type archivedLogin struct{ token, redeem *recordEntry }

// newLoginArchive returns a table that contains the logins in old and in more.
func newLoginArchive(old *loginArchive, more []archivedLogin) *loginArchive {
	t := &loginArchive{latestTimestamp: old.newestTimestamp()}
	var p deltaEncoder
	var rows [][loginIndexRowSize]byte
	add := func(e *recordEntry, flag uint32) {
		t.latestTimestamp = max(t.latestTimestamp, e.rec.HLC)
		t.uncompressedBytes += int64(len(e.raw))
		number, _ := keyIDToUint64(e.subjectKeyID)
		var row [loginIndexRowSize]byte
		copy(row[:], e.id[:])
		binary.BigEndian.PutUint64(row[32:], number)
		binary.BigEndian.PutUint32(row[40:], p.add(e.raw))
		binary.BigEndian.PutUint32(row[44:], uint32(len(rows)^1)|flag) // renumbered after sorting
		rows = append(rows, row)
	}
	for _, l := range append(old.decodeLogins(), more...) {
		add(l.token, 0)
		add(l.redeem, indexRowRedemptionFlag)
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
	t.indexRows = make([]byte, 0, len(rows)*loginIndexRowSize)
	for _, from := range order {
		row := rows[from]
		other := binary.BigEndian.Uint32(row[44:])
		binary.BigEndian.PutUint32(row[44:], place[other&^indexRowRedemptionFlag]|other&indexRowRedemptionFlag)
		t.indexRows = append(t.indexRows, row[:]...)
	}
	t.compressedRecords = p.out
	t.buildKeyIndex()
	return t
}

// buildKeyIndex builds the rowByKey lookup map from indexRows.
func (t *loginArchive) buildKeyIndex() {
	t.rowByKey = make(map[uint64]uint32, t.len())
	for row := range t.len() {
		t.rowByKey[binary.BigEndian.Uint64(t.indexRows[row*loginIndexRowSize+32:])] = uint32(row)
	}
}

func (t *loginArchive) len() int {
	if t == nil {
		return 0
	}
	return len(t.indexRows) / loginIndexRowSize
}

func (t *loginArchive) uncompressedSize() int64 {
	if t == nil {
		return 0
	}
	return t.uncompressedBytes
}

func (t *loginArchive) newestTimestamp() record.HLC {
	if t == nil {
		return 0
	}
	return t.latestTimestamp
}

func (t *loginArchive) id(row int) perigee.Digest {
	return perigee.Digest(t.indexRows[row*loginIndexRowSize:][:32])
}

func (t *loginArchive) keyID(row int) perigee.KeyID {
	return perigee.KeyID("k" + hex.EncodeToString(t.indexRows[row*loginIndexRowSize+32:][:8]))
}

func (t *loginArchive) encodedRecord(row int) []byte {
	return decodeDelta(t.compressedRecords, int(binary.BigEndian.Uint32(t.indexRows[row*loginIndexRowSize+40:])))
}

func (t *loginArchive) otherRowOfLogin(row int) (other int, isRedeem bool) {
	n := binary.BigEndian.Uint32(t.indexRows[row*loginIndexRowSize+44:])
	return int(n &^ indexRowRedemptionFlag), n&indexRowRedemptionFlag != 0
}

// encodedByID returns the encoded record with the given ID, or nil.
func (t *loginArchive) encodedByID(id perigee.Digest) []byte {
	if row, ok := t.find(id); ok {
		return t.encodedRecord(row)
	}
	return nil
}

func (t *loginArchive) find(id perigee.Digest) (row int, ok bool) {
	row = sort.Search(t.len(), func(i int) bool { return bytes.Compare(t.indexRows[i*loginIndexRowSize:][:32], id[:]) >= 0 })
	return row, row < t.len() && t.id(row) == id
}

// hasKey reports whether the table contains a token or a redemption for key.
func (t *loginArchive) hasKey(key perigee.KeyID) bool {
	_, _, token := t.findByKey(key, false)
	_, _, person := t.findByKey(key, true)
	return token || person
}

// findByKey returns the index row of a key's token or redemption, and the row of the login's other record.
func (t *loginArchive) findByKey(key perigee.KeyID, redeem bool) (row, other int, ok bool) {
	if t == nil {
		return 0, 0, false
	}
	number, ok := keyIDToUint64(key)
	at, there := t.rowByKey[number]
	if !ok || !there {
		return 0, 0, false
	}
	other, isRedeem := t.otherRowOfLogin(int(at))
	return int(at), other, isRedeem == redeem
}

// keyIDToUint64 parses a key ID as an integer.
func keyIDToUint64(id perigee.KeyID) (n uint64, ok bool) {
	var b [8]byte
	if len(id) != 1+2*len(b) {
		return 0, false
	}
	_, err := hex.Decode(b[:], []byte(id[1:]))
	return binary.BigEndian.Uint64(b[:]), err == nil && id == perigee.KeyID("k"+hex.EncodeToString(b[:]))
}

// decodeEntry decodes a record without filling in its signer.
func (t *loginArchive) decodeEntry(row int) *recordEntry {
	e := &recordEntry{id: t.id(row), raw: t.encodedRecord(row), subjectKeyID: t.keyID(row), fromSnapshot: true, signer: noSigner}
	var err error
	if e.rec, err = record.DecodeTrusted(e.raw); err == nil {
		e.body, err = e.rec.Open()
	}
	if err != nil {
		panic(fmt.Sprintf("decode archived login record: %v", err))
	}
	return e
}

// token returns the token with the given key ID, or nil.
func (t *loginArchive) token(key perigee.KeyID) *tokenEntry {
	row, other, ok := t.findByKey(key, false)
	if !ok {
		return nil
	}
	e := t.decodeEntry(row)
	return &tokenEntry{
		effectiveRecord: e,
		token:           e.body.(*record.Token),
		tokenRecords:    []*recordEntry{e},
		redemption:      t.decodeEntry(other),
	}
}

// grants returns the permission that an archived login granted to key, or nil.
func (t *loginArchive) grants(key perigee.KeyID) []permissionGrant {
	row, token, ok := t.findByKey(key, true)
	if !ok {
		return nil
	}
	if known, ok := t.grantCache.Load(key); ok {
		return known.([]permissionGrant)
	}
	redeemed := t.decodeEntry(token).body.(*record.Token)
	list := []permissionGrant{{
		publicKey: slices.Clone(t.decodeEntry(row).body.(*record.Redeem).Public),
		role:      roleDeployer,
		scope:     redeemed.Scope,
		name:      redeemed.Name,
		inEffect:  true,
	}}
	if t.grantCacheSize.Add(1) > maxCachedGrants {
		t.grantCacheSize.Store(0)
		t.grantCache.Clear()
	}
	t.grantCache.Store(key, list)
	return list
}

// keyIDs returns the key IDs of all users if redeem is set, and of all tokens otherwise.
func (t *loginArchive) keyIDs(redeem bool) (ids []perigee.KeyID) {
	for row := range t.len() {
		if _, isRedeem := t.otherRowOfLogin(row); isRedeem == redeem {
			ids = append(ids, t.keyID(row))
		}
	}
	return ids
}

// decodeLogins decodes all logins, oldest first.
func (t *loginArchive) decodeLogins() []archivedLogin {
	list := make([]archivedLogin, 0, t.len()/2)
	for row := range t.len() {
		if other, isRedeem := t.otherRowOfLogin(row); !isRedeem {
			list = append(list, archivedLogin{t.decodeEntry(row), t.decodeEntry(other)})
		}
	}
	slices.SortFunc(list, func(a, b archivedLogin) int { return compareEntries(a.redeem, b.redeem) })
	return list
}

// encodedRecords returns all records, decompressed.
func (t *loginArchive) encodedRecords() [][]byte {
	list := make([][]byte, t.len())
	parallelFor(len(list), func(row int) { list[row] = t.encodedRecord(row) })
	return list
}

// archiveLogins returns a table of the set's old logins. It reuses the current table if there are few to add.
func (s *recordSet) archiveLogins(auth *authState) *loginArchive {
	if len(s.authRecords) < minRecordsToArchive {
		return s.archivedLogins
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
	adding := map[perigee.KeyID]bool{} // the tokens and keys of the logins in more

	// authRecords is sorted, so the age is measured from the newest record.
	until := record.HLCAt(s.authRecords[len(s.authRecords)-1].rec.HLC.Time().Add(-loginArchiveAge))
	var more []archivedLogin
	for _, e := range s.authRecords {
		r, ok := e.body.(*record.Redeem)
		if !ok || auth.rejectionByRecord[e.id] != nil {
			continue
		}
		if by := (member{e.rec.Epoch, e.signer.ID}); !bound[by] {
			bound[by] = true // keep this login out of the archive: a signer's first redemption is what registers its node name and key
			continue
		}

		t := auth.tokens[r.Token]
		if e.rec.HLC > until || !isSimpleLogin(auth, t, e, uses[r.Token]) {
			continue
		}

		// The archive finds a login by the key of its token or its user, so each key may occur only once.
		repeated := adding[r.Token] || adding[e.subjectKeyID] || r.Token == e.subjectKeyID
		if repeated || s.archivedLogins.hasKey(r.Token) || s.archivedLogins.hasKey(e.subjectKeyID) {
			continue
		}
		adding[r.Token], adding[e.subjectKeyID] = true, true
		more = append(more, archivedLogin{t.effectiveRecord, e})
	}

	// Wait for enough new logins, so that each login is recompressed only about eight times.
	// Both thresholds count records, and a login has two: its token and its redemption.
	if 2*len(more) < max(minRecordsToArchive, s.archivedLogins.len()/8) {
		return s.archivedLogins
	}
	return newLoginArchive(s.archivedLogins, more)
}

// isSimpleLogin reports whether a login has the only form that the archive can hold: one record of a deploy token, and its
// single redemption, which is the key's only grant.
func isSimpleLogin(auth *authState, t *tokenEntry, redemption *recordEntry, uses int) bool {
	if t == nil || t.redemption != redemption || t.token.Kind != record.TokenDeploy {
		return false
	}
	return len(t.tokenRecords) <= 1 && uses <= 1 && len(auth.grants[redemption.subjectKeyID]) == 1
}

// attachArchive adds archived logins to a set that has none.
func (s *recordSet) attachArchive(t *loginArchive) {
	if t == nil {
		return
	}
	s.archivedLogins = t
	s.bytes += t.uncompressedBytes
	ids := make([]perigee.Digest, t.len(), t.len()+t.len()/4) // spare capacity for unarchived records
	for row := range ids {
		ids[row] = t.id(row)
	}
	s.merkle.ids[0] = mergeSorted(ids, s.merkle.ids[0])
	s.merkle.rehash(map[int]bool{0: true})
}

// unarchiveLogins decodes the archived logins into ordinary entries.
func (s *recordSet) unarchiveLogins(p *recordParser) {
	entries := s.archivedLogins.parseAll(p)
	for _, e := range entries {
		s.byID[e.id] = e
	}
	s.authRecords = append(s.authRecords, entries...)
	slices.SortFunc(s.authRecords, compareEntries)
	s.archivedLogins = nil
}

// parseAll decodes all archived records and marks them as already verified.
func (t *loginArchive) parseAll(p *recordParser) []*recordEntry {
	entries, errs, raws := make([]*recordEntry, t.len()), make([]error, t.len()), t.encodedRecords()
	parallelFor(len(raws), func(i int) { entries[i], errs[i] = p.parseRecord(raws[i], true) })
	if err := errors.Join(errs...); err != nil {
		panic(fmt.Sprintf("parse archived login records: %v", err))
	}
	markProofsVerified(entries, nil)
	return entries
}

// unarchiveIfNeeded decodes and replays all logins if any entry could change the outcome of an archived one.
func (c *Core) unarchiveIfNeeded(entries []*recordEntry) {
	if slices.ContainsFunc(entries, c.records.archivedLogins.invalidatedBy) {
		c.records.unarchiveLogins(c.parser)
		c.recomputeAllFunctions(newAuthState(c.parser.currentEpoch().Genesis, c.records.authRecords, nil))
	}
}

// invalidatedBy reports whether e is a new authorization record that predates the newest archived login.
func (t *loginArchive) invalidatedBy(e *recordEntry) bool {
	if !e.isAuthRecord() || e.rec.HLC > t.newestTimestamp() {
		return false
	}
	_, settled := t.find(e.id)
	return !settled
}
