package sqltool

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ncruces/go-sqlite3"
)

func TestCheckIntegrityAcceptsAnAppsOwnCollationButNotDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	if err := withLocal(t.Context(), path, "", func(c *sqlite3.Conn) error {
		return errors.Join(
			c.CreateCollation("backwards", func(a, b []byte) int { return bytes.Compare(b, a) }),
			c.Exec("CREATE TABLE t (v TEXT COLLATE backwards UNIQUE); INSERT INTO t VALUES ('a'), ('b')"),
		)
	}); err != nil {
		t.Fatal(err)
	}
	if err := CheckIntegrity(t.Context(), path); err != nil {
		t.Errorf("an intact database: %v", err)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(file[len(file)/2:])
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	if CheckIntegrity(t.Context(), path) == nil {
		t.Error("a damaged database passed")
	}
}
