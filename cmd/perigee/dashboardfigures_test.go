package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestMeasuresNodeCPUCostOfOpenDashboard measures the CPU time that an open overview costs each of five nodes with 20
// functions. The dashboard runs in its own process. Periods with and without the open page alternate.
func TestMeasuresNodeCPUCostOfOpenDashboard(t *testing.T) {
	need.Benchmark(t)
	const rounds, period = 7, 10 * time.Second
	d := startDevProcess(t, "fra,wdc,syd,gru,nrt")
	var calls sync.WaitGroup
	for i := range 20 {
		name := fmt.Sprint("f", i)
		d.deploy(name, "", "")
		for region := range d.clients {
			calls.Go(func() { d.call(region, name) })
		}
	}
	calls.Wait()
	url, client := d.openDashboard()
	time.Sleep(time.Minute) // the nodes gossip about the traffic until its rate has decayed

	used := map[bool][]time.Duration{} // by whether the page was open
	for i := range 2 * rounds {
		open, start := i%4 == 1 || i%4 == 2, processorTime(t, d.pid) // this order cancels a drift
		if open {
			watchOverview(t, client, url, period)
		} else {
			time.Sleep(period)
		}
		used[open] = append(used[open], processorTime(t, d.pid)-start)
	}
	t.Logf("CPU time with the page closed: %v; open: %v", used[false], used[true])
	median := func(times []time.Duration) time.Duration { return slices.Sorted(slices.Values(times))[rounds/2] }
	extra := median(used[true]) - median(used[false]) // the median ignores the nodes' periodic work
	t.Logf("FIGURE dashboard_node_cpu_pct %.2f", 100*extra.Seconds()/period.Seconds()/float64(len(d.Nodes)))
}

// watchOverview follows the overview's event stream, as a visible tab does.
func watchOverview(t *testing.T, client *http.Client, url string, period time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), period)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, "GET", url, nil)
	r.Header.Set("Accept", "text/event-stream")
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if events, _ := io.ReadAll(resp.Body); !bytes.Contains(events, []byte("ms<meter")) {
		t.Fatalf("the overview shows no traffic:\n%s", events)
	}
}

// processorTime returns the user and system time of a process on Linux.
func processorTime(t *testing.T, pid int) time.Duration {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	user, errUser := strconv.Atoi(fields[11])
	system, errSystem := strconv.Atoi(fields[12])
	if err := cmp.Or(errUser, errSystem); err != nil {
		t.Fatal(err)
	}
	return time.Duration(user+system) * 10 * time.Millisecond
}

// TestWritesDashboardScreenshotForReadme writes the picture for the README. `make dashboard-image` runs it.
func TestWritesDashboardScreenshotForReadme(t *testing.T) {
	path := os.Getenv("PERIGEE_SCREENSHOT")
	if path == "" {
		t.Skip("benchmark: run `make dashboard-image`")
	}
	browser.Need(t)
	d := startDevProcess(t, "fra,wdc,gru,sin,syd")
	shares := map[string]int{"storefront": 12, "search": 4, "checkout": 2}
	d.deploy("storefront", "[placement]\npin = [\"fra\", \"wdc\", \"gru\", \"sin\", \"syd\"]\n", "")
	d.deploy("search", "[placement]\npin = [\"wdc\", \"sin\"]\n", "")
	d.deploy("checkout", "[placement]\npin = [\"fra\"]\n", "")
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	var clients sync.WaitGroup
	for i, n := range d.Nodes {
		for function, share := range shares {
			interval := 4 * time.Second / time.Duration(share*(len(d.Nodes)+2-i)) // later regions are less busy
			clients.Go(func() {
				for tick := time.Tick(interval); ctx.Err() == nil; <-tick {
					clients.Go(func() { d.call(string(n.Region), function) })
				}
			})
		}
	}
	clients.Wait()
	raw := filepath.Join(t.TempDir(), "dashboard.png")
	browser.Run(t, "screenshot.mjs", d.Dashboard, raw)
	if err := reduceColors(raw, path); err != nil {
		t.Fatal(err)
	}
}

// reduceColors copies a PNG file with a palette of its most common colors, which makes it about a third of the size.
func reduceColors(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	src, err := png.Decode(bytes.NewReader(b))
	if err != nil {
		return err
	}
	counts := map[color.Color]int{}
	for y := range src.Bounds().Dy() {
		for x := range src.Bounds().Dx() {
			counts[src.At(x, y)]++
		}
	}
	var palette color.Palette
	for _, c := range slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] }) {
		// Rare colors must differ more from the chosen ones, so that the edges of text get their share of the palette.
		if len(palette) == 0 || (len(palette) < 256 && (counts[c] > 1000 || colorDistance(c, palette.Convert(c)) > 20)) {
			palette = append(palette, c)
		}
	}
	dst := image.NewPaletted(src.Bounds(), palette)
	draw.Draw(dst, dst.Rect, src, image.Point{}, draw.Src)
	var out bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, dst); err != nil {
		return err
	}
	return os.WriteFile(to, out.Bytes(), 0o644)
}

// colorDistance sums the differences of the 8-bit channels.
func colorDistance(a, b color.Color) uint32 {
	ar, ag, ab, _ := a.RGBA()
	br, bg, bb, _ := b.RGBA()
	return (max(ar, br) - min(ar, br) + max(ag, bg) - min(ag, bg) + max(ab, bb) - min(ab, bb)) >> 8
}
