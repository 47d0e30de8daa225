//go:build linux

package life

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
)

var (
	seedList  = flag.String("seeds", "", "comma-separated seeds, each with its own cluster (default: one random seed)")
	eventList = flag.String("events", "", "comma-separated events, instead of those that the seed chooses")
	nodeCount = flag.Int("nodes", 0, "number of nodes before the first event (default: chosen by the seed)")
	soakTime  = flag.Duration("soak", 0, "run steady traffic for this long, instead of events")
	cacheDir  = flag.String("cache", "", "cache directory of the binary, for compiled code (default: the user's)")
)

const (
	eventsPerSeed = 10
	shortSequence = "move-rooms,pin,reboot,lose-majority"
)

func TestProductOutlivesMaintenanceAndFaults(t *testing.T) {
	program := os.Getenv("PERIGEE_LIFE")
	if program == "" {
		t.Skip("lab test: run `make test-life` as root")
	}
	if err := lab.Supported(); err != nil && os.Getenv("CI") == "true" {
		t.Fatalf("CI must be able to run the lab: %v", err)
	} else if err != nil {
		t.Skip(err)
	}
	seeds, names, nodes := *seedList, *eventList, *nodeCount
	if testing.Short() {
		seeds, names = cmp.Or(seeds, "1"), cmp.Or(names, shortSequence)
	}
	if testing.Short() || *soakTime > 0 {
		nodes = cmp.Or(nodes, 3)
	}
	if nodes < 0 || nodes > maxNodes {
		t.Fatalf("NODES must be between 1 and %d", maxNodes)
	}
	seeds = cmp.Or(seeds, fmt.Sprint(rand.Uint32()))
	sandboxtest.Need(t)
	for _, variable := range os.Environ() { // no command may reach the developer's own cluster
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PERIGEE_") && name != "PERIGEE_LIFE" {
			os.Unsetenv(name)
		}
	}
	s3, err := s3test.Run(t.Context(), need.Tool(t, "weed"), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s3.Stop)
	shared := &fixtures{
		program: program,
		image:   imagetest.Archive(t, imagetest.Program(t, "./testdata/box")),
		s3:      s3,
		results: &results{values: map[string]float64{}},
	}
	t.Cleanup(func() { fmt.Printf("life_seeds %s\n%s", seeds, shared.results) })
	for text := range strings.SplitSeq(seeds, ",") {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			seed, err := strconv.ParseUint(text, 10, 64)
			if err != nil {
				t.Fatalf("SEED must be a list of numbers: %v", err)
			}
			sequence, err := chooseEvents(seed, names)
			if err != nil {
				t.Fatal(err)
			}
			finished := false
			defer func() { shared.results.count("unfinished_runs", oneIf(!finished), 1) }()
			r := newRun(t, shared, seed)
			r.begin(cmp.Or(nodes, 1+int(seed%maxNodes)))
			if *soakTime > 0 {
				sequence = []event{{name: "soak", do: (*run).soak}}
			}
			for _, e := range sequence {
				r.perform(e)
			}
			r.checkSchedule()
			finished = true
		})
	}
}

// fixtures are shared by all runs.
type fixtures struct {
	program string
	image   string
	s3      *s3test.Server
	results *results
}

// results sums up the measurements of all runs. It is safe for concurrent use.
type results struct {
	mu     sync.Mutex
	values map[string]float64
}

func (r *results) count(name string, bad, trials int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.values[name] += float64(bad)
	r.values[name+"_trials"] += float64(trials)
}

func (r *results) keepMax(name string, value float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if old, ok := r.values[name]; !ok || value > old {
		r.values[name] = value
	}
}

func (r *results) String() (text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.values)) {
		text += fmt.Sprintf("life_%s %s\n", name, strings.TrimSuffix(fmt.Sprintf("%.1f", r.values[name]), ".0"))
	}
	return text
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
