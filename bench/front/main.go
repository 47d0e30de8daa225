// Command front compares the gateway with Caddy and a bare net/http server in alternating rounds on this
// machine. It prints "name value" lines; see bench/front/README.md.
//
//	front BIN [PART]           compare the parts throughput and files; BIN contains caddy, h2spec, perigee and pebble/
//	front -acme BIN            measure certificate issuance with Pebble and separate node processes
//	front -domains BIN [PART]  measure customers' domains in the same way; PART is a regexp filter, and -n their number
//	front -restart BIN         count the requests that fail while nodes are upgraded
//	front -attack BIN [NAME]   compare the cost of attacks to the node and to the attacker; NAME is a regexp filter
//
// It also runs itself as a child process: as a server (-serve perigee|bare ADDR DIR), an abusive client
// (-attacker NAME ADDR) or a WebSocket origin (-origin ADDR).
package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	measurementRounds = 5
	roundSeconds      = 3
	host              = "localhost"
	responseBody      = "hello, world\n" // the response body of every server
)

func main() {
	log.SetFlags(0)
	serve := flag.String("serve", "", "run as a server: perigee or bare")
	acme := flag.Bool("acme", false, "measure ACME certificate issuance")
	domains := flag.Bool("domains", false, "measure customers' domains")
	domainCount := flag.Int("n", 10_000, "the number of active domains for -domains")
	restart := flag.Bool("restart", false, "count the requests that fail during in-place upgrades")
	attack := flag.Bool("attack", false, "measure the cost of denial-of-service attacks on a local node")
	attacker := flag.String("attacker", "", "run as the child process that sends the named attack")
	origin := flag.Bool("origin", false, "run as a WebSocket origin")
	flag.Parse()
	var err error
	switch {
	case *serve != "":
		err = runServer(*serve, flag.Arg(0), flag.Arg(1))
	case *attacker != "":
		err = runAttacker(*attacker, flag.Arg(0))
	case *origin:
		err = runOrigin(flag.Arg(0))
	case *attack:
		err = measureAttacks(flag.Arg(0), flag.Arg(1))
	case *acme:
		err = measureCerts(flag.Arg(0))
	case *domains:
		err = measureDomains(flag.Arg(0), flag.Arg(1), *domainCount)
	case *restart:
		err = measureRestarts(flag.Arg(0))
	default:
		err = measure(flag.Arg(0), flag.Arg(1))
	}
	if err != nil {
		log.Fatal(err)
	}
}

func printResult(name string, value float64) { fmt.Printf("%s %.4g\n", name, value) }

// server is a process under measurement.
type server struct {
	*launch.Process
	name string
	addr string
}

// startServer starts a server and waits until it listens.
func startServer(name, addr string, out io.Writer, argv ...string) (*server, error) {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	return startCommand(name, addr, cmd)
}

func startCommand(name, addr string, cmd *exec.Cmd) (*server, error) {
	p, err := launch.Start(cmd)
	if err != nil {
		return nil, err
	}
	if err := p.Await(context.Background(), 20*time.Second, launch.Listening(addr)); err != nil {
		p.Kill()
		return nil, fmt.Errorf("%s is not listening on %s: %w", name, addr, err)
	}
	return &server{Process: p, name: name, addr: addr}, nil
}

// freeAddr returns an address that is free for TCP and UDP.
func freeAddr() string {
	addr, err := freeport.Addr("127.0.0.1")
	if err != nil {
		log.Fatal(err)
	}
	return addr
}

// writeCertificate writes a certificate for localhost. It uses ECDSA P-256, as Perigee does.
func writeCertificate(dir string) (cert, key string, err error) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", err
	}
	tmpl := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: host},
		DNSNames:              []string{host},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &k.PublicKey, k)
	if err != nil {
		return "", "", err
	}
	kder, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		return "", "", err
	}
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if err := os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		return "", "", err
	}
	return cert, key, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: kder}), 0o600)
}

const caddyfile = `{
	admin off
	auto_https off
	log {
		output discard
	}
}
https://localhost:%s {
	tls %s %s
	%s
}
`

// startCaddy starts Caddy with the given directives for localhost. It keeps its files in a new directory below dir.
func startCaddy(bin, dir, directives string) (*server, error) {
	dir, err := os.MkdirTemp(dir, "caddy-")
	if err != nil {
		return nil, err
	}
	cert, key, err := writeCertificate(dir)
	if err != nil {
		return nil, err
	}

	addr := freeAddr()
	conf := filepath.Join(dir, "Caddyfile")
	if err := os.WriteFile(conf, fmt.Appendf(nil, caddyfile, portOf(addr), cert, key, directives), 0o600); err != nil {
		return nil, err
	}
	return startServer("caddy", addr, io.Discard, filepath.Join(bin, "caddy"), "run", "--config", conf, "--adapter", "caddyfile")
}

// measure runs one part, or both if only is empty.
func measure(bin, only string) error {
	switch only {
	case "throughput":
		return measureThroughput(bin)
	case "files":
		return measureFiles(bin)
	case "":
		return errors.Join(measureThroughput(bin), measureFiles(bin))
	}
	return fmt.Errorf("unknown part %q: use throughput or files", only)
}

func measureThroughput(bin string) error {
	dir, err := os.MkdirTemp("", "front-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if _, _, err := writeCertificate(dir); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	servers := map[string]*server{}
	defer func() {
		for _, s := range servers {
			s.Kill()
		}
	}()
	for _, name := range []string{"perigee", "bare"} {
		addr := freeAddr()
		if servers[name], err = startServer(name, addr, os.Stderr, self, "-serve", name, addr, dir); err != nil {
			return err
		}
	}
	caddy, err := startCaddy(bin, dir, fmt.Sprintf("respond %q", strings.TrimSpace(responseBody)))
	if err != nil {
		return err
	}
	servers["caddy"] = caddy
	isolated, err := startNode(filepath.Join(bin, "perigee"), dir, "")
	if err != nil {
		return err
	}
	servers["isolated"] = isolated

	loads := []struct {
		key    string
		server string
		run    func(addr string) (float64, error)
	}{
		{"h1_caddy", "caddy", runWrk}, {"h1_perigee", "perigee", runWrk},
		{"h2_caddy", "caddy", runH2load}, {"h2_perigee", "perigee", runH2load}, {"h2_bare", "bare", runH2load}, {"h2_isolated", "isolated", runH2load},
		{"h3_caddy", "caddy", measureHTTP3Rate}, {"h3_perigee", "perigee", measureHTTP3Rate},
	}
	rates := map[string][]float64{}
	for range measurementRounds {
		for _, l := range loads {
			rate, err := l.run(servers[l.server].addr)
			if err != nil {
				return fmt.Errorf("%s: %w", l.key, err)
			}
			rates[l.key] = append(rates[l.key], rate)
		}
	}
	for _, l := range loads {
		printResult("front_"+l.key+"_per_s", stats.Median(rates[l.key]))
	}
	ratio := func(name, a, b string) { printResult(name, medianRatio(rates[a], rates[b])) }
	ratio("front_h1_vs_caddy", "h1_perigee", "h1_caddy")
	ratio("front_h2_vs_caddy", "h2_perigee", "h2_caddy")
	ratio("front_h3_vs_caddy", "h3_perigee", "h3_caddy")
	ratio("front_vs_bare", "h2_perigee", "h2_bare")
	ratio("tls_isolated_h2_vs_caddy", "h2_isolated", "h2_caddy")
	if err := runH2spec(filepath.Join(bin, "h2spec"), servers); err != nil {
		return err
	}
	return measureSlowClients(servers["perigee"].addr)
}

// medianRatio returns the median of the per-round ratios of a to b.
func medianRatio(a, b []float64) float64 {
	var r []float64
	for i := range a {
		r = append(r, a[i]/b[i])
	}
	return stats.Median(r)
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

var (
	wrkRatePattern       = regexp.MustCompile(`Requests/sec:\s+([0-9.]+)`)
	wrkErrorPattern      = regexp.MustCompile(`Non-2xx`)
	h2loadRatePattern    = regexp.MustCompile(`finished in [0-9.]+m?s, ([0-9.]+) req/s`)
	h2loadSuccessPattern = regexp.MustCompile(`status codes: (\d+) 2xx, 0 3xx, 0 4xx, 0 5xx`)
)

// runWrk returns the HTTP/1.1 request rate that wrk measures.
func runWrk(addr string) (float64, error) {
	out, err := exec.Command("wrk", "-t1", "-c32", "-d"+strconv.Itoa(roundSeconds)+"s", "https://localhost:"+portOf(addr)+"/").CombinedOutput()
	m := wrkRatePattern.FindSubmatch(out)
	if err != nil || m == nil || wrkErrorPattern.Match(out) {
		return 0, fmt.Errorf("wrk: %v\n%s", err, out)
	}
	return strconv.ParseFloat(string(m[1]), 64)
}

// runH2load returns the HTTP/2 request rate that h2load measures.
func runH2load(addr string) (float64, error) {
	out, err := exec.Command("h2load", "-c4", "-m8", "-D"+strconv.Itoa(roundSeconds), "https://localhost:"+portOf(addr)+"/").CombinedOutput()
	m := h2loadRatePattern.FindSubmatch(out)
	if err != nil || m == nil || !h2loadSuccessPattern.Match(out) {
		return 0, fmt.Errorf("h2load: %v\n%s", err, out)
	}
	return strconv.ParseFloat(string(m[1]), 64)
}

var h2specSummaryPattern = regexp.MustCompile(`(\d+) tests, (\d+) passed, (\d+) skipped, (\d+) failed`)

// runH2spec counts the h2spec conformance tests that fail on Perigee but not on a bare net/http server.
func runH2spec(bin string, servers map[string]*server) error {
	count := map[string]float64{}
	var tests float64
	for _, name := range []string{"bare", "perigee"} {
		out, _ := exec.Command(bin, "-h", "localhost", "-p", portOf(servers[name].addr), "-t", "-k", "-S", "-o", "3").CombinedOutput() // exits 1 when a case fails
		m := h2specSummaryPattern.FindSubmatch(out)
		if m == nil {
			return fmt.Errorf("h2spec printed no summary for server %s:\n%s", name, out)
		}
		tests, _ = strconv.ParseFloat(string(m[1]), 64)
		count[name], _ = strconv.ParseFloat(string(m[4]), 64)
	}
	printResult("h2spec_failed", max(0, count["perigee"]-count["bare"]))
	printResult("h2spec_failed_trials", tests)
	printResult("h2spec_failed_bare", count["bare"])
	return nil
}
