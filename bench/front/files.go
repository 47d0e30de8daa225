package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// fileRounds is high because the servers differ by less than two rounds of one server do.
const fileRounds = 11

// staticFile is a file of random bytes.
type staticFile struct {
	row      string
	name     string
	size     int
	requests int // per round, for about a second
}

var staticFiles = []staticFile{
	{"1kb", "small.txt", 1000, 12_000},
	{"100kb", "photo.jpg", 100_000, 4000},
	{"8mb", "film.mp4", 8_000_000, 80},
}

// fileProtocols has the arguments with which h2load keeps 16 requests in flight.
var fileProtocols = []struct {
	row  string
	args []string
}{
	{"h1", []string{"--h1", "-c16"}},
	{"h2", []string{"-c4", "-m4"}},
}

// measureFiles compares the CPU time that a node and Caddy need to serve the same files over HTTPS.
func measureFiles(bin string) error {
	dir, err := os.MkdirTemp("", "front-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	site := filepath.Join(dir, "site")
	if err := writeSite(site); err != nil {
		return err
	}
	node, err := startSiteNode(filepath.Join(bin, "perigee"), filepath.Join(dir, "node"), site)
	if err != nil {
		return err
	}
	defer node.Kill()
	caddy, err := startCaddy(bin, dir, fmt.Sprintf("root * %s\n\tfile_server", filepath.Join(site, "public")))
	if err != nil {
		return err
	}
	defer caddy.Kill()

	for _, protocol := range fileProtocols {
		for _, file := range staticFiles {
			micros := map[*server][]float64{}
			for range fileRounds {
				for _, s := range []*server{node, caddy} {
					used, err := file.cpuMicrosPerRequest(s, protocol.args)
					if err != nil {
						return fmt.Errorf("%s from %s: %w", file.name, s.name, err)
					}
					micros[s] = append(micros[s], used)
				}
			}

			row := "files_" + protocol.row + "_" + file.row
			printResult(row+"_cpu_us", stats.Median(micros[node]))
			printResult(row+"_caddy_cpu_us", stats.Median(micros[caddy]))
			printResult(row+"_cpu_vs_caddy", medianRatio(micros[node], micros[caddy]))
		}
	}
	return nil
}

// writeSite writes a project that consists of staticFiles.
func writeSite(dir string) error {
	if err := os.MkdirAll(filepath.Join(dir, "public"), 0o700); err != nil {
		return err
	}
	for _, file := range staticFiles {
		content := make([]byte, file.size)
		rand.Read(content)
		if err := os.WriteFile(filepath.Join(dir, "public", file.name), content, 0o600); err != nil {
			return err
		}
	}
	manifest := fmt.Appendf(nil, "name = \"site\"\nfiles = \"public\"\n[[route]]\nhost = %q\n", host)
	return os.WriteFile(filepath.Join(dir, "perigee.toml"), manifest, 0o600)
}

// startSiteNode starts a node in dir and deploys the site to it.
func startSiteNode(program, dir, site string) (*server, error) {
	program, err := filepath.Abs(program)
	if err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}

	n := perigeeNode{launch.Node{Program: program, Dir: dir}}
	https := freeAddr()
	if err := n.Init(context.Background(), "fra", launch.Listeners{Mesh: freeAddr(), HTTPS: https}.Flags()...); err != nil {
		return nil, err
	}
	s, err := n.start("perigee", https, io.Discard)
	if err != nil {
		return nil, err
	}
	if _, err := n.run("deploy", site, "--yes", "--wait", "1m"); err != nil {
		s.Kill()
		return nil, err
	}
	return s, nil
}

var h2loadBodyBytesPattern = regexp.MustCompile(`\((\d+)\) data`)

// cpuMicrosPerRequest runs one round. It fails unless the server has sent the whole file each time.
func (f staticFile) cpuMicrosPerRequest(s *server, args []string) (float64, error) {
	load := exec.Command("h2load", args...)
	load.Args = append(load.Args, "-n"+strconv.Itoa(f.requests), "https://"+host+":"+portOf(s.addr)+"/"+f.name)

	before, err := cpuTimeOf(s.PID())
	if err != nil {
		return 0, err
	}
	out, err := load.CombinedOutput()
	received := h2loadBodyBytesPattern.FindSubmatch(out)
	if err != nil || received == nil || string(received[1]) != strconv.Itoa(f.requests*f.size) {
		return 0, fmt.Errorf("h2load: %v\n%s", err, out)
	}
	after, err := cpuTimeOf(s.PID())
	return float64((after - before).Microseconds()) / float64(f.requests), err
}
