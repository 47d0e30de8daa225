package gossip

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// Two nodes start from the same state, one with archived logins and one without. They must stay equal, whichever
// records arrive later or out of order.
func TestArchivingLoginRecordsDoesNotChangeClusterMetadata(t *testing.T) {
	need.LongOrRace(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		n := w.node("fra-1", "fra")
		chain := w.chain(signerClaims("fra-1"))
		byFra := func(r *record.Redeem) { r.Chain = chain }
		login := func(token, who string, change ...func(*record.Token)) [][]byte {
			return [][]byte{w.token(token, record.TokenDeploy, change...), w.redeem(token, who, byFra)}
		}
		late := [][]byte{ // records that only another node has for a long time
			w.sign("operator", nil, &record.Revoke{Key: keyID("t5")}), w.token("t7", record.TokenDeploy),
		}
		var raws [][]byte
		for i := range minRecordsToArchive/2 + 10 {
			raws = append(raws, login(fmt.Sprint("t", i), fmt.Sprint("p", i), func(tok *record.Token) {
				if i%3 == 0 {
					tok.Scope.Functions = []string{fmt.Sprint("shop-", i%7)}
				}
			})...)
		}
		raws = slices.Concat(raws,
			login("again", "p1"),                                     // a key that logs in twice
			[][]byte{w.redeem("t2", "thief", byFra)},                 // a token that is used twice
			w.person("second", record.TokenOperator, record.Scope{}), // roles other than deployer
			[][]byte{
				w.token("for node", record.TokenNode), w.redeem("for node", "ams-1", func(r *record.Redeem) { r.Node = "ams-1" }),
				w.sign("operator", nil, &record.Revoke{Key: keyID("p4")}),
			})
		_, _, err := n.take(raws)
		w.must(err)
		time.Sleep(loginArchiveAge + 24*time.Hour)
		_, _, err = n.take(w.person("third", record.TokenOperator, record.Scope{}))
		w.must(err)
		for _, who := range []string{"p3", "p4", "p5"} {
			rev, ptr := w.deploy(who, manifest("shop-"+who[1:]))
			_, _, err = n.take([][]byte{rev, ptr})
			w.must(err)
		}
		n.shutdown()

		open := func(files ...string) *testNode {
			disk := simdisk.New()
			for _, name := range files {
				disk.Put("/state/"+name, n.conf.FS.(*simdisk.Disk).Get("/state/"+name))
			}
			again := *n
			again.conf.FS = disk
			again.Gossip, err = New(again.conf)
			w.must(err)
			return &again
		}
		packed, plain := open(snapshotFileName, logFileName, packFileName), open(snapshotFileName, logFileName)
		if got := packed.core.records.archivedLogins.len(); got < minRecordsToArchive || plain.core.records.archivedLogins != nil {
			t.Fatalf("%d records are packed, and %d without the packed copy", got, plain.core.records.archivedLogins.len())
		}
		compare := func(what string) {
			t.Helper()
			if got, want := holdings(packed), holdings(plain); got != want {
				t.Fatalf("%s: with packed logins\n%.3000s\nwithout\n%.3000s", what, got, want)
			}
		}
		compare("after the start")
		n.conf.FS.(*simdisk.Disk).FlipBit("/state/"+packFileName, 99_999)
		if open(snapshotFileName, logFileName, packFileName).core.records.archivedLogins != nil {
			t.Error("a packed copy that rotted is used")
		}
		if !bytes.Equal(packed.conf.FS.(*simdisk.Disk).Get("/state/"+snapshotFileName), plain.conf.FS.(*simdisk.Disk).Get("/state/"+snapshotFileName)) {
			t.Error("a start rewrote the snapshot")
		}
		try := func(what string, records ...[]byte) {
			t.Helper()
			_, one := packed.Submit(t.Context(), records...)
			_, other := plain.Submit(t.Context(), records...)
			if fmt.Sprint(one) != fmt.Sprint(other) {
				t.Errorf("%s: with packed logins %v, without %v", what, one, other)
			}
			compare(what)
		}
		chain = w.chain(signerClaims("fra-1"))
		rev, ptr := w.deploy("p6", manifest("shop-6"))
		try("a deploy by a settled key", rev, ptr)
		rev, ptr = w.deploy("p9", manifest("blog"))
		try("one beyond its scope", rev, ptr)
		try("a used token", w.redeem("t8", "thief", byFra))
		try("a key that logs in again", login("new", "p8")...)
		try("the end of a settled key", w.sign("operator", nil, &record.Revoke{Key: keyID("p6")}))
		rev, ptr = w.deploy("p6", manifest("shop-6", "x.example.com"))
		try("what it signs then", rev, ptr)
		if packed.core.records.archivedLogins == nil {
			t.Error("nothing was older than the settled logins, and they were checked again")
		}

		w.must(packed.log.compact(nil)) // compacts from the archived records
		n = packed
		packed = open(snapshotFileName, logFileName, packFileName)
		compare("after the next start")
		n, plain = packed, open(snapshotFileName, logFileName)
		compare("and without the packed copy")

		for _, g := range []*testNode{packed, plain} {
			_, _, err = g.take(late)
			w.must(err)
		}
		compare("with records that were away")
		if packed.core.records.archivedLogins != nil {
			t.Error("older records came, and the logins were not checked again")
		}
		if _, ok := packed.Person(keyID("p5")); ok {
			t.Error("a login with a token that was revoked before counts")
		}
	})
}

// holdings describes a node's records and the state derived from them.
func holdings(n *testNode) string {
	records := n.Records()
	slices.SortFunc(records, bytes.Compare)
	var ids []perigee.Digest
	for _, raw := range records {
		id := record.ID(raw)
		if again, ok := n.Record(id); !ok || !bytes.Equal(again, raw) {
			return fmt.Sprintf("record %s is not found", id)
		}
		ids = append(ids, id)
	}
	n.mu.Lock()
	rights := n.core.Rights()
	n.mu.Unlock()
	b, err := json.Marshal([]any{n.core.Root(), n.Governing(), n.Usage().Bytes, len(ids), n.Operators(), rights, n.Tokens()})
	return fmt.Sprint(record.ID(b), err, describe(n.View().Desired), string(b))
}

func TestDeltaEncoderCompressesSimilarRecords(t *testing.T) {
	var p deltaEncoder
	var places []uint32
	base := bytes.Repeat([]byte("0123456789"), 30)
	var list [][]byte
	for i := range 50 {
		raw := slices.Clone(base[:290+i%3])
		copy(raw[i:], fmt.Sprint("is", i))
		raw[len(raw)-1-i%2] = byte(i)
		if i%10 == 9 {
			raw = bytes.Repeat([]byte{byte(i)}, len(raw))
		}
		list = append(list, raw)
		places = append(places, p.add(raw))
	}
	for i, raw := range list {
		if got := decodeDelta(p.out, int(places[i])); !bytes.Equal(got, raw) {
			t.Errorf("record %d is %q, want %q", i, got, raw)
		}
	}
	if len(p.out) > 50*300/3 {
		t.Errorf("%d bytes for 50 records, most of them alike", len(p.out))
	}
}
