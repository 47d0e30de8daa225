package gossip

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// recordEntry is a decoded record. Only parse and the first authState that admits it modify it, and both do so before
// it is shared.
type recordEntry struct {
	id   perigee.Digest
	raw  []byte
	rec  *record.Record
	body record.Payload

	// authorKey is the signing key. It is nil until an authState admits the record.
	authorKey    ed25519.PublicKey
	fromSnapshot bool // loaded from this node's authenticated snapshot, so the signature is already verified

	// signer and signerKey identify the signing node, as proved by its certificate chain. For a redemption, tokenKey is
	// set once the bearer's proof has been verified.
	signer    *perigee.NodeClaims // shared with that node's other records; noSigner if a user has signed
	signerKey ed25519.PublicKey
	tokenKey  ed25519.PublicKey

	subjectKeyID perigee.KeyID // ID of the public key in a token or redemption

	// revision is a revision record as it appears in the View. validationErr is the validation error of a revision's
	// manifest or a deployment's placement. An invalid record has no effect, but is stored because other releases may
	// accept it.
	revision      *perigee.Revision
	validationErr error
}

var noSigner = new(perigee.NodeClaims)

// compareEntries orders records by timestamp, then by ID. The order is total and the same on every node.
func compareEntries(a, b *recordEntry) int {
	return cmp.Or(cmp.Compare(a.rec.HLC, b.rec.HLC), compareDigests(a.id, b.id))
}

func compareDigests(a, b perigee.Digest) int { return bytes.Compare(a[:], b[:]) }

// isAuthRecord reports whether e is an authorization record, which grants or revokes permissions.
func (e *recordEntry) isAuthRecord() bool {
	switch e.rec.Kind {
	case record.KindGenesis, record.KindToken, record.KindRedeem, record.KindRevoke:
		return true
	}
	return false
}

// isNodeRecord reports whether e is signed by a node and is not an authorization record.
func (e *recordEntry) isNodeRecord() bool {
	switch body := e.body.(type) {
	case *record.SharedTLSData, *record.Primary, *record.GoodRevision, *record.DomainState:
		return true
	case *record.Domain:
		return len(body.Chain) > 0
	}
	return false
}

// hasValidNodeSignature reports whether the node in the record's certificate chain has signed it. The key is part of the
// record, so an earlier verification by this node still holds.
func (e *recordEntry) hasValidNodeSignature() bool {
	alreadyVerified := e.authorKey != nil || e.fromSnapshot
	return alreadyVerified || e.rec.Verify(e.signerKey) == nil
}

// functionName returns the function name of a revision, deployment (pointer), secret or good revision record, and ""
// for other records.
func (e *recordEntry) functionName() string {
	switch body := e.body.(type) {
	case *record.Revision:
		return body.Manifest.Name
	case *record.Pointer:
		return body.Function
	case *record.Secret:
		return body.Function
	case *record.GoodRevision:
		return body.Function
	}
	return ""
}

// recordSet indexes all records that this node has stored and not garbage-collected (see gc.go). It is not safe for
// concurrent use; coreDriver.mu guards it.
type recordSet struct {
	now                  time.Time     // the clock by which previews expire; see previews.go
	maxRevisions         int           // number of past revisions to keep per function
	archivedLogins       *loginArchive // archived logins, which appear in none of the indexes below
	byID                 map[perigee.Digest]*recordEntry
	authRecords          []*recordEntry                     // genesis, token, redeem and revoke records, sorted
	regions              []*recordEntry                     // region definitions, oldest first
	backups              []*recordEntry                     // settings of continuous backup, oldest first
	revisions            map[string][]*recordEntry          // revision records by function name, oldest first
	deployPointers       map[string][]*recordEntry          // records that deploy or remove a function, by function name, oldest first
	secrets              map[string][]*recordEntry          // secret records by function name, oldest first
	goodRevisions        map[string][]*recordEntry          // statements that a revision worked, by function name, oldest first
	tlsRecords           map[perigee.WebName][]*recordEntry // certificates and other shared TLS data by name, oldest first
	cachePurges          map[string][]*recordEntry          // cache purge records by function name, oldest first
	storagePrimaryClaims map[string][]*recordEntry          // claims to be a function's storage primary, by function name, oldest first
	domains              map[string][]*recordEntry          // the records of customers' domains by host, oldest first
	domainRecordCounts   map[string]int                     // the number of those records by function
	maxCachePurges       int                                // number of purges to keep per function
	collectOrphans       bool                               // enables the rules in gc_orphans.go; a backup must load with all its records
	merkle               merkleTree
	bytes                int64 // the size of all encoded records
}

// has reports whether a record is in the set.
func (s *recordSet) has(id perigee.Digest) bool {
	if s.byID[id] != nil {
		return true
	}
	_, ok := s.archivedLogins.find(id)
	return ok
}

// encodedRecord returns the encoded record with the given ID, or nil.
func (s *recordSet) encodedRecord(id perigee.Digest) []byte {
	if e := s.byID[id]; e != nil {
		return e.raw
	}
	return s.archivedLogins.encodedByID(id)
}

func (s *recordSet) len() int { return len(s.byID) + s.archivedLogins.len() }

func newRecordSet() *recordSet {
	return &recordSet{
		maxRevisions:         maxRevisionHistory,
		maxCachePurges:       perigee.MaxPurges,
		cachePurges:          map[string][]*recordEntry{},
		storagePrimaryClaims: map[string][]*recordEntry{},
		byID:                 map[perigee.Digest]*recordEntry{},
		revisions:            map[string][]*recordEntry{},
		deployPointers:       map[string][]*recordEntry{},
		secrets:              map[string][]*recordEntry{},
		tlsRecords:           map[perigee.WebName][]*recordEntry{},
		merkle:               newMerkleTree(),
		goodRevisions:        map[string][]*recordEntry{},
		domains:              map[string][]*recordEntry{},
		domainRecordCounts:   map[string]int{},
	}
}

// add inserts entries that are not in the set yet; others are ignored.
func (s *recordSet) add(entries ...*recordEntry) {
	if len(entries) > len(s.byID) { // preallocate during startup to avoid repeated map growth
		byID := make(map[perigee.Digest]*recordEntry, len(s.byID)+len(entries))
		maps.Copy(byID, s.byID)
		s.byID = byID
	}
	fresh := make([]*recordEntry, 0, len(entries))
	for _, e := range entries {
		if s.byID[e.id] != nil || (e.isAuthRecord() && s.archivedLogins.encodedByID(e.id) != nil) {
			continue
		}
		s.byID[e.id] = e
		s.bytes += int64(len(e.raw))
		s.insertByKind(e)
		fresh = append(fresh, e)
	}
	s.merkle.rehash(s.merkle.insert(fresh))
}

// insertByKind puts an entry into the list of its kind.
func (s *recordSet) insertByKind(e *recordEntry) {
	switch body := e.body.(type) {
	case *record.Region:
		s.regions = insertSorted(s.regions, e)
	case *record.Backup:
		s.backups = insertSorted(s.backups, e)
	case *record.Revision:
		s.revisions[body.Manifest.Name] = insertSorted(s.revisions[body.Manifest.Name], e)
	case *record.Pointer:
		s.deployPointers[body.Function] = insertSorted(s.deployPointers[body.Function], e)
	case *record.Secret:
		s.secrets[body.Function] = insertSorted(s.secrets[body.Function], e)
	case *record.GoodRevision:
		s.goodRevisions[body.Function] = insertSorted(s.goodRevisions[body.Function], e)
	case *record.SharedTLSData:
		name := perigee.WebName{Item: body.Item, Name: body.Name}
		s.tlsRecords[name] = insertSorted(s.tlsRecords[name], e)
	case *record.Purge:
		s.cachePurges[body.Function] = insertSorted(s.cachePurges[body.Function], e)
	case *record.Primary:
		s.storagePrimaryClaims[body.Function] = insertSorted(s.storagePrimaryClaims[body.Function], e)
	case *record.Domain, *record.DomainState:
		function, host := e.domainOf()
		s.domains[host] = insertSorted(s.domains[host], e)
		s.domainRecordCounts[function]++
	default:
		s.authRecords = insertSorted(s.authRecords, e)
	}
}

// remove deletes entries, all of which must be in the set.
func (s *recordSet) remove(entries []*recordEntry) {
	if len(entries) == 0 {
		return
	}
	gone := make(map[*recordEntry]bool, len(entries))
	for _, e := range entries {
		gone[e] = true
	}

	// Note which lists hold the entries, and then filter each of them once.
	touched := map[int]bool{}
	functions, web, purges, primaries := map[string]bool{}, map[perigee.WebName]bool{}, map[string]bool{}, map[string]bool{}
	for e := range gone {
		delete(s.byID, e.id)
		s.bytes -= int64(len(e.raw))
		touched[s.merkle.remove(e)] = true
		functions[e.functionName()] = true
		if w, ok := e.body.(*record.SharedTLSData); ok {
			web[perigee.WebName{Item: w.Item, Name: w.Name}] = true
		}
		if p, ok := e.body.(*record.Purge); ok {
			purges[p.Function] = true
		}
		if h, ok := e.body.(*record.Primary); ok {
			primaries[h.Function] = true
		}
		if function, host := e.domainOf(); host != "" {
			dropFromMap(s.domains, host, gone)
			s.domainRecordCounts[function]--
			if s.domainRecordCounts[function] == 0 {
				delete(s.domainRecordCounts, function)
			}
		}
	}

	if slices.ContainsFunc(entries, (*recordEntry).isAuthRecord) {
		s.authRecords = dropFrom(s.authRecords, gone)
	}
	s.regions = dropFrom(s.regions, gone)
	s.backups = dropFrom(s.backups, gone)
	for name := range functions {
		for _, lists := range []map[string][]*recordEntry{s.revisions, s.deployPointers, s.secrets, s.goodRevisions} {
			dropFromMap(lists, name, gone)
		}
	}
	for name := range web {
		dropFromMap(s.tlsRecords, name, gone)
	}
	for name := range purges {
		dropFromMap(s.cachePurges, name, gone)
	}
	for name := range primaries {
		dropFromMap(s.storagePrimaryClaims, name, gone)
	}
	s.merkle.rehash(touched)
}

// dropFrom returns a copy of list that omits the entries in gone.
func dropFrom(list []*recordEntry, gone map[*recordEntry]bool) (rest []*recordEntry) {
	for _, e := range list {
		if !gone[e] {
			rest = append(rest, e)
		}
	}
	return rest
}

func dropFromMap[K comparable](lists map[K][]*recordEntry, key K, gone map[*recordEntry]bool) {
	rest := dropFrom(lists[key], gone)
	lists[key] = rest
	if rest == nil {
		delete(lists, key)
	}
}

// insertSorted inserts e into a sorted list. Most records arrive in timestamp order and are appended. Modifying the
// list in place is safe, because readers see only the copies that reduceRecords makes.
func insertSorted(list []*recordEntry, e *recordEntry) []*recordEntry {
	if n := len(list); n == 0 || compareEntries(list[n-1], e) < 0 {
		return append(list, e)
	}
	at, _ := slices.BinarySearchFunc(list, e, compareEntries)
	return slices.Insert(list, at, e)
}
