package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// TestMeasuresTimeFromSavingFileToNewResponse measures the time from saving one changed line of a new Go project until
// `perigee dev` gives the new response, on the default three nodes and on one. Each result is the median of five saves.
func TestMeasuresTimeFromSavingFileToNewResponse(t *testing.T) {
	need.Benchmark(t)
	t.Setenv("PERIGEE_HOME", t.TempDir())
	fmt.Printf("FIGURE save_to_answer_s %.2f\n", saveToAnswer(t).Seconds())
	fmt.Printf("FIGURE save_to_answer_one_node_s %.2f\n", saveToAnswer(t, "--regions", "fra").Seconds())
}

// TestMeasuresTimeFromStartToFirstResponse compares a later start of `perigee dev` on a template with one that has a single region.
// Each time is the median of five starts, and the two kinds alternate.
func TestMeasuresTimeFromStartToFirstResponse(t *testing.T) {
	need.Benchmark(t)
	t.Setenv("PERIGEE_HOME", t.TempDir())
	dir := filepath.Join(t.TempDir(), "shop")
	if code, _, stderr := perigeeRun("new", dir, "--lang", "ts"); code != 0 {
		t.Fatal(stderr)
	}
	startToAnswer(t, dir) // compiles the engine
	var three, one []time.Duration
	for range 5 {
		three, one = append(three, startToAnswer(t, dir)), append(one, startToAnswer(t, dir, "--regions", "fra"))
	}
	fmt.Printf("FIGURE start_to_answer_s %.2f\n", stats.Median(three).Seconds())
	fmt.Printf("FIGURE start_to_answer_vs_one_node %.2f\n", stats.Median(three).Seconds()/stats.Median(one).Seconds())
}

func startToAnswer(t *testing.T, args ...string) time.Duration {
	port, err := freePort()
	if err != nil {
		t.Fatal(err)
	}
	var output log
	dev := exec.Command("perigee", append([]string{"dev", "--port", "0", "--listen", "127.0.0.1:" + port}, args...)...)
	dev.Stderr = &output
	start := time.Now()
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	defer dev.Wait()
	defer dev.Process.Signal(os.Interrupt)
	defer http.DefaultClient.CloseIdleConnections()
	for ; time.Since(start) < 5*time.Minute; time.Sleep(10 * time.Millisecond) {
		if resp, err := http.Get("http://127.0.0.1:" + port); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return time.Since(start)
			}
		}
	}
	t.Fatalf("timed out:\n%s", output.String())
	return 0
}

func saveToAnswer(t *testing.T, flags ...string) time.Duration {
	dir := filepath.Join(t.TempDir(), "shop")
	if code, _, stderr := perigeeRun("new", dir); code != 0 {
		t.Fatal(stderr)
	}
	source, err := os.ReadFile(filepath.Join(dir, "main.go"))
	if err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "dev.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	output := func() string {
		b, _ := os.ReadFile(log.Name())
		return string(b)
	}
	await := func(done func() bool) {
		for start := time.Now(); !done(); time.Sleep(20 * time.Millisecond) {
			if time.Since(start) > 5*time.Minute {
				t.Fatalf("timed out:\n%s", output())
			}
		}
	}
	dev := exec.Command("perigee", append([]string{"dev", dir, "--port", "0"}, flags...)...)
	dev.Stdout, dev.Stderr = log, log
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	defer dev.Wait()
	defer dev.Process.Signal(os.Interrupt)
	await(func() bool { return strings.Contains(output(), "Ctrl-C") })
	url := regexp.MustCompile(`open: +(\S+)`).FindStringSubmatch(output())[1]
	defer http.DefaultClient.CloseIdleConnections()

	var times []time.Duration
	for i := range 5 {
		// The text is new in each run and has a new length, so that no cache has the result.
		text := fmt.Sprint("answer ", time.Now().UnixNano(), strings.Repeat("!", i))
		start := time.Now()
		write(t, filepath.Join(dir, "main.go"), strings.Replace(string(source), "hello from", text, 1))
		await(func() bool {
			resp, err := http.Get(url)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return bytes.HasPrefix(body, []byte(text))
		})
		times = append(times, time.Since(start))
		await(func() bool { return strings.Count(output(), "is live,") >= i+2 })
	}
	t.Log(times, output())
	if builds := strings.Count(output(), " changed\n"); builds != len(times) {
		t.Errorf("%d saves caused %d builds", len(times), builds)
	}

	return stats.Median(times)
}
