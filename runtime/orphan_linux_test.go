package runtime_test

import (
	"io"
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestCompilerExitsWithParent kills the parent of a compiler process that is still reading its module.
func TestCompilerExitsWithParent(t *testing.T) {
	pipe := func() (r, w *os.File) {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close(); w.Close() })
		return r, w
	}
	stdin, module := pipe()
	output, stdout := pipe()
	parent := exec.Command("sh", "-c", `"$0" admit "$1"; exit`, os.Args[0], t.TempDir())
	parent.Stdin, parent.Stdout = stdin, stdout
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	stdin.Close()
	stdout.Close()
	if _, err := module.Write(make([]byte, 2<<20)); err != nil { // larger than the pipe, so the compiler has started
		t.Fatal(err)
	}
	parent.Process.Kill()
	parent.Wait()
	output.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadAll(output); err != nil {
		t.Errorf("the compiler process still runs: %v", err)
	}
}
