package selection

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func writeAt(t *testing.T, file, text string, modified time.Time) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(file, modified, modified); err != nil {
		t.Fatal(err)
	}
}

func onlyEntry(t *testing.T, s Selector) Entry {
	t.Helper()
	entries, err := s.List(".")
	if err != nil || len(entries) != 1 {
		t.Fatalf("got %v, %v", entries, err)
	}
	return entries[0]
}

func TestCacheReadsEachVersionOfAFileOnce(t *testing.T) {
	s := Selector{Dir: t.TempDir(), Use: Public, Cache: &Cache{}}
	file, then := filepath.Join(s.Dir, "data.json"), time.Now().Add(-time.Hour)
	public, private := `{"kty": "EC", "x": "`+material+`"}`, `{"kty": "EC", "d": "`+material+`"}`

	writeAt(t, file, public, then)
	onlyEntry(t, s)

	// Only another reading could notice this change. The bytes that are packed are still those that were checked.
	writeAt(t, file, private, then)
	if e := onlyEntry(t, s); e.Reason != "" || string(s.CheckedContents(e)) != public {
		t.Errorf("got %+v with %q", e, s.CheckedContents(e))
	}

	for reason, text := range map[string]string{Credentials: private, Backup: `{"etag":"` + UndoTag + `"}`, "": public} {
		then = then.Add(time.Second)
		writeAt(t, file, text, then)
		if e := onlyEntry(t, s); e.Reason != reason {
			t.Errorf("%s has the reason %q, want %q", text, e.Reason, reason)
		}
	}
}

func TestCacheKeepsTheRulesOfEachUse(t *testing.T) {
	dir, cache := t.TempDir(), &Cache{}
	writeAt(t, filepath.Join(dir, "prod.tfvars"), "region = 1", time.Now())
	for _, use := range []Use{Mounted, Public, Mounted} {
		if e := onlyEntry(t, Selector{Dir: dir, Use: use, Cache: cache}); (e.Reason == Credentials) != (use == Public) {
			t.Errorf("use %b: got the reason %q", use, e.Reason)
		}
	}
}

func TestFullCacheKeepsNoOutdatedContents(t *testing.T) {
	s := Selector{Dir: t.TempDir(), Use: Public, Cache: &Cache{}}
	file := filepath.Join(s.Dir, "index.html")
	writeAt(t, file, "one", time.Now().Add(-time.Hour))
	onlyEntry(t, s)

	s.Cache.bytes = maxCachedBytes
	writeAt(t, file, "two", time.Now())
	if content := s.CheckedContents(onlyEntry(t, s)); content != nil {
		t.Errorf("got %q", content)
	}
}

func TestQuestionAboutADirectoryReadsAtMostOneFile(t *testing.T) {
	dir, cache := t.TempDir(), &Cache{}
	for _, name := range []string{"public", "out"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{".gitignore", "public/a.log", "public/b", "public/c", "out/a"} {
		writeAt(t, filepath.Join(dir, name), "out\n*.log\n", time.Now())
	}

	for top, want := range map[string]string{"public": "", "public/a.log": "public/a.log", "out": "out", "out/a": "out", ".": "", "missing": ""} {
		if got := ForLayout(dir, cache).GitignoredPart(top); got != want {
			t.Errorf("%s: got %q, want %q", top, got, want)
		}
	}
	if cache.files[filepath.Join(dir, "public", "c")] != nil {
		t.Error("the whole directory was read")
	}
}
