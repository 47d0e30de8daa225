// Command containers measures functions that run from container images. Run it with `make bench-containers`;
// bench/containers/README.md explains the output.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

var (
	only      = flag.String("only", "", "comma-separated names of the parts to run; default all")
	caddy     = flag.String("caddy", "../bin/caddy", "path of Caddy")
	rounds    = flag.Int("rounds", 5, "number of turns per server in the comparison with Caddy")
	instances = flag.Int("instances", 200, "number of idle instances")
	deploys   = flag.Int("deploys", 50, "number of deploys under load")
	upgrades  = flag.Int("upgrades", 20, "number of node upgrades under load")
	stops     = flag.Int("stops", 200, "number of idle stops")
)

// buildsDir keeps the apps with their packages between runs.
var buildsDir, _ = filepath.Abs("../bin/containers")

// Each part gets a new node and a new sandbox service.
var parts = []struct {
	name    string
	measure func(context.Context, *machine) error
}{
	{"express", express.compareWithCaddy},
	{"react", react.compareWithCaddy},
	{"next", next.compareWithCaddy},
	{"django", django.compareWithCaddy},
	{"slow", measureSlowClients},
	{"start", measureColdStart},
	{"idle", measureIdleInstances},
	{"change", measureChange},
	{"failures", countFailedRequests},
	{"kill", countSurvivors},
	{"placement", measurePlacement},
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ran := false
	for _, p := range parts {
		if *only != "" && !slices.Contains(strings.Split(*only, ","), p.name) {
			continue
		}
		ran = true
		if err := withMachine(ctx, p.measure); err != nil {
			log.Fatalf("%s: %v", p.name, err)
		}
	}
	if !ran {
		log.Fatalf("no part is named %q", *only)
	}
}
