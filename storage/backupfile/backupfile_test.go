package backupfile

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/mutant"
)

var key = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{7}, ed25519.SeedSize))

var archives = [][]byte{[]byte("the first archive"), bytes.Repeat([]byte("another "), 5000)}

// written returns a backup of two records and two archives.
func written(t testing.TB) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, &Head{Genesis: []byte("genesis"), Node: "fra-1", Chain: [][]byte{{1}}, CreatedAt: 9})
	for _, raw := range []string{"record one", "record two"} {
		if err == nil {
			err = w.Record([]byte(raw))
		}
	}
	for _, a := range archives {
		if err == nil {
			err = w.Bundle(digest.Sum(a), int64(len(a)), bytes.NewReader(a))
		}
	}
	if err == nil {
		err = w.State("shop", []byte("a part"))
	}
	if err == nil {
		err = w.Close(key)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// got is the contents read from a backup.
type got struct {
	head     *Head
	records  []string
	archives []string
	state    string
}

func readAll(b []byte) (g got, err error) {
	err = Read(bytes.NewReader(b), Handler{
		Head: func(h *Head) (ed25519.PublicKey, error) {
			g.head = h
			return key.Public().(ed25519.PublicKey), nil
		},
		Record: func(raw []byte) error { g.records = append(g.records, string(raw)); return nil },
		Bundle: func(_ perigee.Digest, _ int64, r io.Reader) error {
			a, err := io.ReadAll(r)
			g.archives = append(g.archives, string(a))
			return err
		},
		State: func(function string, part []byte) error { g.state += function + ": " + string(part); return nil },
	})
	return g, err
}

func TestWrittenBackupReadsBack(t *testing.T) {
	g, err := readAll(written(t))
	if err != nil {
		t.Fatal(err)
	}
	if g.head.Node != "fra-1" || string(g.head.Genesis) != "genesis" || g.head.CreatedAt != 9 || strings.Join(g.records, ",") != "record one,record two" || g.state != "shop: a part" {
		t.Errorf("read %+v with records %q", g.head, g.records)
	}
	for i, a := range archives {
		if g.archives[i] != string(a) {
			t.Errorf("archive %d came back as %d bytes, was %d", i, len(g.archives[i]), len(a))
		}
	}
}

// TestTruncatedOrCorruptBackupIsRejected covers truncation, single bit flips and trailing data.
func TestTruncatedOrCorruptBackupIsRejected(t *testing.T) {
	whole := written(t)
	step := len(whole)/500 + 1
	for n := 0; n < len(whole); n += step {
		if _, err := readAll(whole[:n]); !errors.Is(err, ErrDamaged) {
			t.Errorf("cut after %d of %d bytes: %v", n, len(whole), err)
		}
		flipped := bytes.Clone(whole)
		flipped[n] ^= 1 << (n % 8)
		if _, err := readAll(flipped); !errors.Is(err, ErrDamaged) {
			t.Errorf("a bit of byte %d flipped: %v", n, err)
		}
	}
	if _, err := readAll(append(bytes.Clone(whole), 0)); !errors.Is(err, ErrDamaged) {
		t.Errorf("a byte more: %v", err)
	}
}

// An attacker who removes a record and fixes all lengths still cannot forge the node's signature.
func TestBackupWithRemovedRecordFailsSignature(t *testing.T) {
	whole := written(t)
	entry := string(entryHeader(kindRecord, 10)) + "record one"
	without := []byte(strings.Replace(string(whole), entry, "", 1))
	if len(without) != len(whole)-len(entry) {
		t.Fatal("the record is not where it should be")
	}
	if _, err := readAll(without); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "signature mismatch") {
		t.Errorf("without a record: %v", err)
	}
}

func TestCorruptBundleInBackupIsDetectedEvenIfReaderSkipsIt(t *testing.T) {
	var b bytes.Buffer
	w, err := NewWriter(&b, &Head{})
	if err == nil {
		err = w.Bundle(digest.Sum([]byte("one")), 3, strings.NewReader("two"))
	}
	if err == nil {
		err = w.Close(key)
	}
	if err != nil {
		t.Fatal(err)
	}
	err = Read(&b, Handler{Head: func(*Head) (ed25519.PublicKey, error) { return key.Public().(ed25519.PublicKey), nil }})
	if !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
}

func TestOversizedEntryIsRejectedBeforeAllocation(t *testing.T) {
	head := func(k entryKind, length uint64) []byte {
		return binary.BigEndian.AppendUint64([]byte{byte(k)}, length)
	}
	whole := written(t)
	first := len(magic) + entryHeaderSize + int(binary.BigEndian.Uint64(whole[len(magic)+1:]))
	for name, b := range map[string][]byte{
		"a head":   append([]byte(magic), head(kindHeader, maxHeaderBytes+1)...),
		"a record": append(bytes.Clone(whole[:first]), head(kindRecord, record.MaxSize+1)...),
		"a bundle": append(bytes.Clone(whole[:first]), head(kindBundle, 1<<62)...),
		"an end":   append(bytes.Clone(whole[:first]), head(kindEnd, 1<<40)...),
	} {
		after := &io.LimitedReader{R: zeros{}, N: 16 << 20}
		err := Read(io.MultiReader(bytes.NewReader(b), after), Handler{
			Head:   func(*Head) (ed25519.PublicKey, error) { return key.Public().(ed25519.PublicKey), nil },
			Record: func([]byte) error { return nil },
		})
		if !errors.Is(err, ErrDamaged) || after.N < 15<<20 {
			t.Errorf("%s: %v, with %d bytes left of what followed", name, err, after.N)
		}
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func FuzzRead(f *testing.F) {
	whole := written(f)
	f.Add(whole)
	f.Add(whole[:200])
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := readAll(b); err == nil && !bytes.Equal(b, whole) {
			t.Fatal("a file that this test did not sign was read as whole")
		}
	})
}

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
