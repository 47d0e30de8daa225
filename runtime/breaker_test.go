package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestModuleThatCrashesLoadsIsQuarantined(t *testing.T) {
	dir := t.TempDir()
	bad, good := perigee.Digest{1}, perigee.Digest{2}
	start := func() *crashLoopBreaker {
		b := &crashLoopBreaker{dir: dir}
		if err := b.recordInterruptedLoads(); err != nil {
			t.Fatal(err)
		}
		return b
	}
	for death := range crashesBeforeQuarantine {
		b := start()
		if err := b.beginLoad(good); err != nil {
			t.Fatal(err)
		}
		b.endLoad(good)
		if err := b.beginLoad(bad); err != nil {
			t.Fatalf("after %d deaths: %v", death, err)
		}
		// The process dies here.
	}
	b := start()
	err := b.beginLoad(bad)
	if !errors.Is(err, ErrQuarantined) || !strings.Contains(err.Error(), "2 times") {
		t.Errorf("after %d deaths: %v", crashesBeforeQuarantine, err)
	}
	if err := b.beginLoad(good); err != nil {
		t.Errorf("the other module: %v", err)
	}
	b.endLoad(good)
	if err := start().beginLoad(bad); !errors.Is(err, ErrQuarantined) {
		t.Errorf("after a restart: %v", err)
	}

	// After the quarantine, the module is tried again. A load that completes clears its record.
	name := compileRecordFileName(bad)
	s := b.readRecord(name)
	s.LastCrash = time.Now().Add(-quarantineDuration)
	if err := b.writeRecord(name, s); err != nil {
		t.Fatal(err)
	}
	if err := b.beginLoad(bad); err != nil {
		t.Errorf("after the quarantine: %v", err)
	}
	b.endLoad(bad)
	if files, _ := os.ReadDir(dir); len(files) != 0 {
		t.Errorf("left: %v", files)
	}
}

func TestCrashIsRecordedWhileAnyLoadOfModuleIsUnfinished(t *testing.T) {
	b, engine := &crashLoopBreaker{dir: t.TempDir()}, perigee.Digest{1}
	if err := errors.Join(b.beginLoad(engine), b.beginLoad(engine)); err != nil {
		t.Fatal(err)
	}
	b.endLoad(engine)
	restarted := &crashLoopBreaker{dir: b.dir}
	if err := restarted.recordInterruptedLoads(); err != nil || !restarted.hasCrashed(engine) {
		t.Errorf("the crash was not recorded: %v", err)
	}
}

func TestCorruptRecordsOfEarlierCrashesDoNotPreventModuleLoad(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{compileRecordFileName(perigee.Digest{1}): "{", ".tmp-1": "half", "other": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b := crashLoopBreaker{dir: dir}
	if err := b.recordInterruptedLoads(); err != nil {
		t.Fatal(err)
	}
	if err := b.beginLoad(perigee.Digest{1}); err != nil {
		t.Error(err)
	}
}
