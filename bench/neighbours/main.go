//go:build linux

// Command neighbours measures how an overloaded function affects the others on its node; see bench/neighbours/README.md.
//
// ONLY lists the rows and languages to run, as in ONLY=fetch-loop,render,python. DURATION is the length of each load,
// 10s by default. PROGRAM is the binary to measure, and HOST_IP the loopback address for all servers.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// row is one measurement.
type row struct {
	name      string
	languages []string // nil = all
	nodes     int      // default 1
	settings  string   // lines for each node.toml
	measure   func(ctx context.Context, s *site) error
}

var (
	allLanguages   = []string{"javascript", "python", "go"}
	onlyJavaScript = allLanguages[:1]
)

func allRows() []row {
	return slices.Concat(
		cpuRows(),
		waitingRows(),
		writeRows(),
		largeRows(),
	)
}

// bench holds the settings of a run.
type bench struct {
	program, host string
	duration      time.Duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	program, errProgram := filepath.Abs(cmp.Or(os.Getenv("PROGRAM"), "bin/perigee"))
	duration, errDuration := time.ParseDuration(cmp.Or(os.Getenv("DURATION"), "10s"))
	rows, languages, err := selectRows(os.Getenv("ONLY"))
	if err := errors.Join(errProgram, errDuration, err); err != nil {
		return err
	}
	b := bench{program: program, host: cmp.Or(os.Getenv("HOST_IP"), "127.0.0.1"), duration: duration}
	for _, language := range languages {
		for _, r := range rows {
			if r.languages != nil && !slices.Contains(r.languages, language) {
				continue
			}
			dir, err := os.MkdirTemp("", "perigee-neighbours-")
			if err != nil {
				return err
			}
			s := &site{bench: b, row: r, language: language, dir: dir}
			if err := s.run(ctx); err != nil {
				return fmt.Errorf("%s in %s: %w; data and logs are kept in %s", r.name, language, err, dir)
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	return nil
}

// selectRows parses ONLY. If it names no row or no language, all of them are selected.
func selectRows(only string) (rows []row, languages []string, _ error) {
	all := allRows()
	var names []string
	for _, r := range all {
		names = append(names, r.name)
	}
	for name := range strings.FieldsSeq(strings.ReplaceAll(only, ",", " ")) {
		switch i := slices.Index(names, name); {
		case i >= 0:
			rows = append(rows, all[i])
		case slices.Contains(allLanguages, name):
			languages = append(languages, name)
		default:
			return nil, nil, fmt.Errorf("unknown name %q in ONLY: choose from %s", name, strings.Join(append(names, allLanguages...), ", "))
		}
	}
	if rows == nil {
		rows = all
	}
	if languages == nil {
		languages = allLanguages
	}
	return rows, languages, nil
}
