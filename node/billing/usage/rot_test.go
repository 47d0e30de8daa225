package usage

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// TestBitFlipsInUsageFileNeverGiveWrongCountsOrUnreportedLoss flips a bit in every 8th byte of a closed table, one at a time. No record may
// have wrong counts, and lost records must be reported.
func TestBitFlipsInUsageFileNeverGiveWrongCountsOrUnreportedLoss(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	u, _ := open(t, path, Config{Rows: 4})
	u.Add(keyA, &one, day)
	u.Add(Key{Function: "b"}, &one, day)
	want := map[Key]Row{}
	for _, r := range u.Rows() {
		want[r.Key] = r
	}
	if err := u.Close(); err != nil {
		t.Fatal(err)
	}
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := 0; at < len(good); at += 8 {
		if at > headerChecksumOffset+4 && at < fileHeaderSize {
			continue // unused padding
		}
		bad := bytes.Clone(good)
		bad[at+at/8%8] ^= 1 << (at / 64 % 8)
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		u, report, err := Open(path, Config{Rows: 4, Now: day})
		if err != nil {
			t.Fatalf("byte %d: %v", at, err)
		}
		rows := u.Rows()
		for _, r := range rows {
			if r != want[r.Key] {
				t.Errorf("byte %d: %+v, want %+v", at, r, want[r.Key])
			}
		}
		if len(rows) < len(want) && report.Damaged == 0 && report.Quarantined == "" {
			t.Errorf("byte %d: %d rows of %d, and nothing is reported", at, len(rows), len(want))
		}
		if err := u.Close(); err != nil {
			t.Fatal(err)
		}
		if report.Quarantined != "" {
			_ = os.Remove(report.Quarantined)
		}
	}
}
