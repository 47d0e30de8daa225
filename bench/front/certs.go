package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// Parameters of the certificate benchmark.
const (
	hostsForIssuanceTiming   = 15  // number of new hosts for which the time until a certificate is served is measured
	hostsForOrderCounting    = 100 // number of new hosts for which the ACME orders are counted
	ordersPerIssuerKill      = 5   // kill the issuing node during every nth order
	unknownSNIHandshakeCount = 100_000
)

// processLog stores a process's log and counts matching lines.
type processLog struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *processLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *processLog) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.buf.String(), s)
}

// acmeCluster consists of three nodes and Pebble, the ACME test CA.
type acmeCluster struct {
	dir             string
	caLog           *processLog
	nodes           [3]perigeeNode
	processes       [3]*server
	ids             [3]string
	meshPort        string
	roots           *x509.CertPool
	dnsAdminAddr    string // management address of pebble-challtestsrv
	pebbleProcesses []*server
	caProxy         *caProxy
}

func (c *acmeCluster) stop() {
	if c.caProxy != nil {
		defer c.caProxy.server.Close()
	}
	for _, s := range append(c.pebbleProcesses, c.processes[:]...) {
		if s != nil {
			s.Kill()
		}
	}
}

func nodeIP(i int) string { return fmt.Sprintf("127.0.0.%d", i+2) }

// freePortOnAllIPs finds a port that is free on the IP addresses of the CA and of all nodes.
func freePortOnAllIPs() string {
next:
	for {
		_, p, _ := net.SplitHostPort(freeAddr())
		for i := range 4 {
			for _, network := range []string{"tcp", "udp"} {
				addr := fmt.Sprintf("127.0.0.%d:%s", i+1, p)
				if network == "tcp" {
					l, err := net.Listen(network, addr)
					if err != nil {
						continue next
					}
					l.Close()
					continue
				}
				u, err := net.ListenPacket(network, addr)
				if err != nil {
					continue next
				}
				u.Close()
			}
		}
		return p
	}
}

func newACMECluster(bin, dir string) (*acmeCluster, error) {
	pebble, err := filepath.Abs(filepath.Join(bin, "pebble"))
	if err != nil {
		return nil, err
	}
	perigee, err := filepath.Abs(filepath.Join(bin, "perigee"))
	if err != nil {
		return nil, err
	}
	c := &acmeCluster{dir: dir, caLog: &processLog{}, ids: [3]string{"fra", "wdc", "syd"}}
	mesh, https, plain, admin := freePortOnAllIPs(), freePortOnAllIPs(), freePortOnAllIPs(), freePortOnAllIPs()
	c.meshPort, c.dnsAdminAddr = mesh, "127.0.0.1:"+admin
	conf := filepath.Join(dir, "pebble.json")
	if err := os.WriteFile(conf, fmt.Appendf(nil, `{"pebble": {"listenAddress": "127.0.0.1:%s", "managementListenAddress": "127.0.0.1:%s",
		"certificate": %q, "privateKey": %q, "tlsPort": %s, "httpPort": %s, "ocspResponderURL": "", "externalAccountBindingRequired": false,
		"retryAfter": {"authz": 1, "order": 1}, "profiles": {"default": {"description": "for figures", "validityPeriod": 864000}}}}`,
		https, plain, pebble+"/cert.pem", pebble+"/key.pem", https, plain), 0o600); err != nil {
		return nil, err
	}
	dns, err := startServer("dns", c.dnsAdminAddr, io.Discard, pebble+"/pebble-challtestsrv", "-http01", "", "-https01", "", "-tlsalpn01", "", "-doh", "",
		"-dnsserver", "127.0.0.1:"+mesh, "-management", c.dnsAdminAddr, "-defaultIPv4", nodeIP(1), "-defaultIPv6", "")
	if err != nil {
		return nil, err
	}
	c.pebbleProcesses = append(c.pebbleProcesses, dns)
	os.Setenv("PEBBLE_AUTHZREUSE", "0") // makes Pebble log a validation for every order
	ca, err := startServer("pebble", "127.0.0.1:"+https, c.caLog, pebble+"/pebble", "-strict", "-config", conf, "-dnsserver", "127.0.0.1:"+mesh)
	if err != nil {
		return c, err
	}
	c.pebbleProcesses = append(c.pebbleProcesses, ca)
	own, err := os.ReadFile(pebble + "/minica.pem")
	if err != nil {
		return c, err
	}
	trust := x509.NewCertPool()
	trust.AppendCertsFromPEM(own)
	resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trust}}}).Get("https://127.0.0.1:" + plain + "/roots/0")
	if err != nil {
		return c, err
	}
	root, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil {
		return c, err
	}
	c.roots = x509.NewCertPool()
	c.roots.AppendCertsFromPEM(root)
	if c.caProxy, err = startCAProxy("127.0.0.1:"+https, pebble, trust); err != nil {
		return c, err
	}
	for i := range c.nodes {
		n := perigeeNode{launch.Node{Program: perigee, Dir: filepath.Join(dir, c.ids[i])}}
		c.nodes[i] = n
		if err := os.MkdirAll(n.Dir, 0o700); err != nil {
			return c, err
		}
		set := []string{"--listen", nodeIP(i) + ":" + mesh, "--https", nodeIP(i) + ":" + https, "--http", nodeIP(i) + ":" + plain, "--admin-http", "",
			"--acme-email", "ops@shop.example", "--acme-directory", c.caProxy.server.URL + "/dir", "--acme-roots", pebble + "/minica.pem"}
		if i == 0 {
			if err := n.Init(context.Background(), "fra", append(set, "--domain", "shop.example")...); err != nil {
				return c, err
			}
			if err := c.start(i); err != nil {
				return c, err
			}
			if err := n.runUntil(20*time.Second, func(string) bool { return true }, "status"); err != nil {
				return c, err
			}
			continue
		}
		token, err := c.nodes[0].Invite(context.Background(), c.ids[i])
		if err != nil {
			return c, err
		}
		s, err := n.start(c.ids[i], nodeIP(i)+":"+https, io.Discard, append(set, "--join", token)...)
		if err != nil {
			return c, err
		}
		c.processes[i] = s
	}
	return c, c.nodes[0].runUntil(30*time.Second, func(out string) bool { return strings.Contains(out, "3 alive of 3") }, "status")
}

// start starts a node that has already joined.
func (c *acmeCluster) start(i int) (err error) {
	conf, err := os.ReadFile(filepath.Join(c.nodes[i].Dir, "node.toml"))
	if err != nil {
		return err
	}
	addr := regexp.MustCompile(`(?m)^https = "(.*)"`).FindSubmatch(conf)
	c.processes[i], err = c.nodes[i].start(c.ids[i], string(addr[1]), io.Discard)
	return err
}

// deploy deploys a function with its own host name through the given node.
func (c *acmeCluster) deploy(from int, name string, wasm []byte) error {
	dir := filepath.Join(c.nodes[from].Dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "f.wasm"), wasm, 0o600); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte("name = \""+name+"\"\nwasm = \"f.wasm\"\n"), 0o600); err != nil {
		return err
	}
	_, err := c.nodes[from].run("deploy", name, "--wait", "0s", "--key", filepath.Join(c.nodes[0].Dir, "operator.key"))
	return err
}

func defaultHost(function string) string { return function + ".shop.example" }

// hasCertificate reports whether a node serves a host with the CA's certificate.
func (c *acmeCluster) hasCertificate(i int, host string) bool {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp", c.processes[i].addr, &tls.Config{ServerName: host, RootCAs: c.roots})
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

func (c *acmeCluster) waitForCertificate(host string, nodes []int, limit time.Duration) error {
	for began := time.Now(); time.Since(began) < limit; time.Sleep(20 * time.Millisecond) {
		ok := true
		for _, i := range nodes {
			ok = ok && c.hasCertificate(i, host)
		}
		if ok {
			return nil
		}
	}
	return fmt.Errorf("the certificate for %s did not reach nodes %v within %v", host, nodes, limit)
}

// validations returns how often the CA has validated a host.
func (c *acmeCluster) validations(host string) int {
	return c.caLog.count(fmt.Sprintf(`Value:%q}, Challenge:`, host))
}

// changeDNS sends a command with a JSON body to the name server.
func (c *acmeCluster) changeDNS(command, format string, args ...any) error {
	resp, err := http.Post("http://"+c.dnsAdminAddr+"/"+command, "application/json", strings.NewReader(fmt.Sprintf(format, args...)))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the name server answered %s with %s", command, resp.Status)
	}
	return nil
}

func measureCerts(bin string) error {
	dir, err := os.MkdirTemp("", "certs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	wasm := filepath.Join(dir, "hello.wasm")
	build := exec.Command("go", "build", "-buildmode=c-shared", "-o", wasm, ".")
	build.Dir, build.Env = "../../examples/hello", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build examples/hello: %w\n%s", err, out)
	}
	module, err := os.ReadFile(wasm)
	if err != nil {
		return err
	}
	os.Setenv("PEBBLE_WFE_NONCEREJECT", "30")
	os.Setenv("PEBBLE_VA_SLEEPTIME", "1")
	c, err := newACMECluster(bin, dir)
	if c != nil {
		defer c.stop()
	}
	if err != nil {
		return err
	}
	var took []float64
	for i := range hostsForIssuanceTiming {
		name := fmt.Sprintf("ready%d", i)
		began := time.Now()
		if err := c.deploy(0, name, module); err != nil {
			return err
		}
		deployed := time.Since(began)
		if err := c.waitForCertificate(defaultHost(name), []int{0, 1, 2}, time.Minute); err != nil {
			return err
		}
		log.Printf("%s: deployed after %.1f s, certificate ready after %.1f s", name, deployed.Seconds(), time.Since(began).Seconds())
		if i > 0 { // skip the first order, which also creates the ACME account
			took = append(took, time.Since(began).Seconds())
		}
	}
	printResult("cert_ready_s", stats.Median(took))
	if err := c.measureUnknownSNI(); err != nil {
		return err
	}
	return c.measureIssuerKills(module)
}

// measureUnknownSNI checks that handshakes with unknown SNI names cause no ACME orders.
func (c *acmeCluster) measureUnknownSNI() error {
	before := c.caLog.count("Added order")
	var wg sync.WaitGroup
	var let atomic.Int64
	var broken atomic.Pointer[error]
	for w := range 8 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(1, uint64(w)))
			for range unknownSNIHandshakeCount / 8 {
				name := fmt.Sprintf("%x.%s", rnd.Uint64(), []string{"shop.example", "ready1.shop.example", "example.com"}[rnd.IntN(3)])
				ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
				raw, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 2, byte(1+w))}}).DialContext(ctx, "tcp", c.processes[w%3].addr)
				if err != nil {
					cancel()
					broken.Store(&err)
					return
				}
				if tls.Client(raw, &tls.Config{ServerName: name, InsecureSkipVerify: true}).HandshakeContext(ctx) == nil {
					let.Add(1)
				}
				raw.Close()
				cancel()
			}
		})
	}
	wg.Wait()
	if err := broken.Load(); err != nil {
		return *err
	}
	if let.Load() > 0 {
		return fmt.Errorf("%d unknown host names got a certificate", let.Load())
	}
	time.Sleep(2 * time.Second) // give unwanted orders time to appear
	printResult("sni_storm_orders", float64(c.caLog.count("Added order")-before))
	printResult("sni_storm_orders_trials", unknownSNIHandshakeCount)
	return nil
}

var issuingNodePattern = regexp.MustCompile(`being ordered by (\w+)-1`)

// measureIssuerKills deploys new hosts. For some, it kills the issuing node during the order and restarts it after another
// node takes over.
func (c *acmeCluster) measureIssuerKills(module []byte) error {
	worst, killed := 0, 0
	for i := range hostsForOrderCounting {
		name := fmt.Sprintf("kill%d", i)
		if err := c.deploy(0, name, module); err != nil {
			return err
		}
		if i%ordersPerIssuerKill > 0 {
			if err := c.waitForCertificate(defaultHost(name), []int{0, 1, 2}, 90*time.Second); err != nil {
				return err
			}
			continue
		}
		who := ""
		for began := time.Now(); who == "" && time.Since(began) < 10*time.Second && !c.hasCertificate(0, defaultHost(name)); {
			out, err := c.nodes[0].run("cert", "ls")
			if err != nil {
				return err
			}
			for line := range strings.Lines(out) {
				if m := issuingNodePattern.FindStringSubmatch(line); m != nil && strings.HasPrefix(line, name+".") {
					who = m[1]
				}
			}
		}
		up := []int{0, 1, 2}
		for n, id := range c.ids {
			if id != who || n == 0 { // keep the first node alive for commands
				continue
			}
			killed++
			log.Printf("%s: killing node %s while it orders the certificate", name, who)
			if err := c.changeDNS("set-default-ipv4", `{"ip":%q}`, nodeIP(3-n)); err != nil {
				return err
			}
			c.processes[n].Kill()
			up = []int{0, 3 - n}
			if err := c.waitForCertificate(defaultHost(name), up, 90*time.Second); err != nil {
				return err
			}
			if err := c.start(n); err != nil {
				return err
			}
			if err := c.nodes[0].runUntil(30*time.Second, func(out string) bool { return strings.Contains(out, "3 alive of 3") }, "status"); err != nil {
				return err
			}
		}
		if err := c.waitForCertificate(defaultHost(name), []int{0, 1, 2}, 90*time.Second); err != nil {
			return err
		}
	}
	if killed == 0 {
		return errors.New("no node was killed while it was ordering a certificate")
	}
	for i := range hostsForOrderCounting {
		n := c.validations(defaultHost(fmt.Sprint("kill", i)))
		if n == 0 {
			return fmt.Errorf("the CA's log has no validation for host kill%d", i)
		}
		worst = max(worst, n-1)
	}
	printResult("duplicate_orders", float64(worst))
	printResult("duplicate_orders_trials", float64(hostsForOrderCounting))
	printResult("duplicate_orders_kills", float64(killed))
	return nil
}
