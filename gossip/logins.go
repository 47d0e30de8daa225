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

// People and CI systems log in every day, and their tokens and redemptions stay for ever, since what a key signed
// is judged by them. After ten years they are nearly all of the state. Those of long ago are settled: what they mean
// changes only if a record turns up that is as old. So a node keeps them packed, in a tenth of the memory, and decodes
// one when somebody asks for it. If such an old record comes, all are decoded and judged anew (set.thaw). The snapshot
// has them whole, for other releases and for the old program after an upgrade that failed.

const (
	loginsSettle = 30 * 24 * time.Hour // before the last governing record: by then all nodes have heard of it, but for those that were off
	loginsLeast  = 1000                // records; fewer are not worth a table, nor another one
	loginsKnown  = 10_000              // keys whose rights stay decoded: those that signed what is live, and not all after a list of tokens
)

// loginTable is a set of settled logins. Each is a deploy token and the one redemption that used it, which gave a key
// its only right at that time. It is not changed after newLoginTable; nil is an empty one.
type loginTable struct {
	until  record.HLC        // the stamp of the last record
	size   int64             // bytes of the records, as they were signed
	rows   []byte            // one of loginRow bytes for each record, sorted by identity
	packed []byte            // the records, see packer
	named  map[uint64]uint32 // rows by the key that they are about: a token's, or that of who redeemed one

	known sync.Map // grants by key, of those that were asked for
	count atomic.Int32
}

// A row is the identity of a record, the number in the name of the key that it is about, its place in packed, and the
// row of its counterpart, with the bit loginRedeem if it is a redemption.
const (
	loginRow    = 32 + 8 + 4 + 4
	loginRedeem = 1 << 31
)

// login is a token and its redemption.
type login struct{ token, redeem *entry }

// newLoginTable returns a table of the logins of an old one and of others.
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
		binary.BigEndian.PutUint32(row[44:], uint32(len(rows)^1)|flag) // until they are sorted
		rows = append(rows, row)
	}
	for _, l := range append(old.logins(), more...) {
		add(l.token, 0)
		add(l.redeem, loginRedeem)
	}
	order := make([]int, len(rows)) // sorted to unsorted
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

// index makes named from rows.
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

// record returns a record as it was signed; nil = it is not here.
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

// knows reports whether a record is about a key.
func (t *loginTable) knows(key perigee.KeyID) bool {
	_, _, token := t.about(key, false)
	_, _, person := t.about(key, true)
	return token || person
}

// about returns the row of the record that is about a key, and that of its counterpart.
func (t *loginTable) about(key perigee.KeyID, redeem bool) (row, other int, ok bool) {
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

// keyNumber returns the number that the short name of a key is.
func keyNumber(id perigee.KeyID) (n uint64, ok bool) {
	var b [8]byte
	if len(id) != 1+2*len(b) {
		return 0, false
	}
	_, err := hex.Decode(b[:], []byte(id[1:]))
	return binary.BigEndian.Uint64(b[:]), err == nil && id == perigee.KeyID("k"+hex.EncodeToString(b[:]))
}

// entry decodes a record, without who signed it.
func (t *loginTable) entry(row int) *entry {
	e := &entry{id: t.id(row), raw: t.raw(row), subject: t.subject(row), sealed: true}
	var err error
	if e.rec, err = record.DecodeAgain(e.raw); err == nil {
		e.body, err = e.rec.OpenAgain()
	}
	if err != nil {
		panic(fmt.Sprintf("decode a login that this release packed: %v", err))
	}
	return e
}

// token returns a token by the name of its key; nil = it is not here.
func (t *loginTable) token(key perigee.KeyID) *tokenEntry {
	row, other, ok := t.about(key, false)
	if !ok {
		return nil
	}
	e := t.entry(row)
	return &tokenEntry{entry: e, token: e.body.(*record.Token), all: []*entry{e}, redeemed: t.entry(other)}
}

// grants returns the right that a login gave to a key; nil = none did.
func (t *loginTable) grants(key perigee.KeyID) []grant {
	row, token, ok := t.about(key, true)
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
	if t.count.Add(1) > loginsKnown {
		t.count.Store(0)
		t.known.Clear()
	}
	t.known.Store(key, list)
	return list
}

// keys returns the names of the keys of all tokens, or of all who redeemed one.
func (t *loginTable) keys(redeem bool) (ids []perigee.KeyID) {
	for row := range t.len() {
		if _, isRedeem := t.counterpart(row); isRedeem == redeem {
			ids = append(ids, t.subject(row))
		}
	}
	return ids
}

// logins decodes all, the first one first.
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

// raws returns all records.
func (t *loginTable) raws() [][]byte {
	list := make([][]byte, t.len())
	parallel(len(list), func(row int) { list[row] = t.raw(row) })
	return list
}

// settle returns the table of a set's settled logins: the present one where few more are.
func (s *set) settle(auth *authority) *loginTable {
	if len(s.governing) < loginsLeast {
		return s.logins
	}
	uses := make(map[perigee.KeyID]int, len(s.governing)/2) // how often each token was redeemed
	for _, e := range s.governing {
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
	until := record.HLCAt(s.governing[len(s.governing)-1].rec.HLC.Time().Add(-loginsSettle))
	var more []login
	for _, e := range s.governing {
		r, ok := e.body.(*record.Redeem)
		if !ok || auth.verdicts[e.id] != nil {
			continue
		}
		if by := (member{e.rec.Epoch, e.signer.ID}); !bound[by] {
			bound[by] = true // it gave the signer its name, which others are judged by
			continue
		}
		t := auth.tokens[r.Token]
		if e.rec.HLC > until || t == nil || t.redeemed != e || t.token.Kind != record.TokenDeploy || len(t.all) > 1 || uses[r.Token] > 1 ||
			len(auth.grants[e.subject]) != 1 || about[r.Token] || about[e.subject] || r.Token == e.subject || s.logins.knows(r.Token) || s.logins.knows(e.subject) {
			continue
		}
		about[r.Token], about[e.subject] = true, true
		more = append(more, login{t.entry, e})
	}
	if 2*len(more) < max(loginsLeast, s.logins.len()/8) { // so that a login is packed some eight times in its life
		return s.logins
	}
	return newLoginTable(s.logins, more)
}

// adopt puts settled logins into a set that has none.
func (s *set) adopt(t *loginTable) {
	if t == nil {
		return
	}
	s.logins = t
	s.bytes += t.size
	ids := make([]perigee.Digest, t.len(), t.len()+t.len()/4) // with room for those that are not settled
	for row := range ids {
		ids[row] = t.id(row)
	}
	s.tree.ids[0] = mergeSorted(ids, s.tree.ids[0])
	s.tree.rehash(map[int]bool{0: true})
}

// thaw decodes the settled logins, which are like all others from then on.
func (s *set) thaw(p *parser) {
	entries := s.logins.parsed(p)
	for _, e := range entries {
		s.byID[e.id] = e
	}
	s.governing = append(s.governing, entries...)
	slices.SortFunc(s.governing, compareEntries)
	s.logins = nil
}

// parsed returns all records, as they come from a sealed snapshot.
func (t *loginTable) parsed(p *parser) []*entry {
	entries, errs, raws := make([]*entry, t.len()), make([]error, t.len()), t.raws()
	parallel(len(raws), func(i int) { entries[i], errs[i] = p.read(raws[i], true) })
	if err := errors.Join(errs...); err != nil {
		panic(fmt.Sprintf("read logins that this release packed: %v", err))
	}
	recallProofs(entries, nil)
	return entries
}

// thawFor judges all logins anew if one of the entries may change what settled ones mean.
func (c *Core) thawFor(entries []*entry) {
	if slices.ContainsFunc(entries, c.set.logins.unsettledBy) {
		c.set.thaw(c.parser)
		c.refoldAll(newAuthority(c.parser.present().Genesis, c.set.governing, nil))
	}
}

// unsettledBy reports whether an entry that comes now was written before some of the logins.
func (t *loginTable) unsettledBy(e *entry) bool {
	if !e.governs() || e.rec.HLC > t.last() {
		return false
	}
	_, settled := t.find(e.id)
	return !settled
}
