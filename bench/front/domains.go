package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	domainsForTiming = 10
	domainsWithNoDNS = 1000
	issuerKills      = 6
	domainsPerKill   = 20

	domainsFunction = "sites"
	elsewhere       = "127.0.0.9" // no node has this address
)

// correctionAges are the ages at which waiting domains get their record. Checks become rarer with age, and the last
// ones are spread over an interval between two checks.
var correctionAges = []time.Duration{5 * time.Second, time.Minute, 5 * time.Minute, 570 * time.Second, 580 * time.Second, 590 * time.Second}

var allNodes = []int{0, 1, 2}

// measureDomains runs the parts that match a regular expression, each on a new cluster.
func measureDomains(bin, only string, count int) error {
	filter, err := regexp.Compile(only)
	if err != nil {
		return err
	}

	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	for _, part := range []struct {
		name    string
		measure func(*acmeCluster) error
	}{
		{"ready", (*acmeCluster).measureNewDomains},
		{"waiting", (*acmeCluster).measureWaitingDomains},
		{"kills", (*acmeCluster).measureDomainsWithKills},
		{"scale", func(large *acmeCluster) error {
			return withDomainsCluster(bin, func(small *acmeCluster) error { return measureManyDomains(small, large, count) })
		}},
	} {
		if !filter.MatchString(part.name) {
			continue
		}
		if err := withDomainsCluster(bin, part.measure); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

// withDomainsCluster starts a cluster with one function. Unless a record says otherwise, names lead to the first node.
func withDomainsCluster(bin string, use func(*acmeCluster) error) error {
	dir, err := os.MkdirTemp("", "domains-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	c, err := newACMECluster(bin, dir)
	if c != nil {
		defer c.stop()
	}
	if err != nil {
		return err
	}

	err = errors.Join(c.changeDNS("set-default-ipv4", `{"ip":%q}`, nodeIP(0)), c.useOwnNameServer())
	if err != nil {
		return err
	}
	if err := c.deploy(0, domainsFunction, wasmtest.Answer(responseBody)); err != nil {
		return err
	}
	if err := c.waitForCertificate(defaultHost(domainsFunction), allNodes, time.Minute); err != nil {
		return err
	}
	return use(c)
}

func (c *acmeCluster) useOwnNameServer() error {
	for i, n := range c.nodes {
		path := filepath.Join(n.Dir, "node.toml")
		settings, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, fmt.Appendf(nil, "acme_dns_resolvers = [\"127.0.0.1:%s\"]\n%s", c.meshPort, settings), 0o600); err != nil {
			return err
		}

		c.processes[i].Kill()
		if err := c.rejoin(i); err != nil {
			return err
		}
	}
	return nil
}

// rejoin starts a node that was killed, and waits until the cluster is complete.
func (c *acmeCluster) rejoin(i int) error {
	if err := c.start(i); err != nil {
		return err
	}
	return c.nodes[0].runUntil(time.Minute, func(out string) bool { return strings.Contains(out, "3 alive of 3") }, "status")
}

func customerHosts(prefix string, n int) (hosts []string) {
	for i := range n {
		hosts = append(hosts, fmt.Sprintf("www.%s%d.example", prefix, i))
	}
	return hosts
}

func (c *acmeCluster) addDomains(hosts ...string) error {
	cmd := c.nodes[0].Command(context.Background(), "domain", "add", domainsFunction, "-")
	cmd.Stdin = strings.NewReader(strings.Join(hosts, "\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("perigee domain add: %w\n%.2000s", err, out)
	}
	return nil
}

// activate adds hosts, and waits until every node presents their certificates.
func (c *acmeCluster) activate(hosts ...string) error {
	if err := c.addDomains(hosts...); err != nil {
		return err
	}
	for i, host := range hosts {
		if err := c.waitForCertificate(host, allNodes, 20*time.Minute); err != nil {
			return err
		}
		if (i+1)%1000 == 0 {
			log.Printf("%d of %d domains are active", i+1, len(hosts))
		}
	}
	return nil
}

func (c *acmeCluster) measureNewDomains() error {
	var seconds []float64
	for _, host := range customerHosts("ready", domainsForTiming) {
		began := time.Now()
		if err := c.activate(host); err != nil {
			return err
		}
		seconds = append(seconds, time.Since(began).Seconds())
	}
	printResult("domain_ready_s", stats.Median(seconds))
	printResult("domain_ready_max_s", slices.Max(seconds))
	return c.measureUnknownSNI()
}

// measureWaitingDomains takes ten minutes. It corrects the records of a few domains among many that stay wrong.
func (c *acmeCluster) measureWaitingDomains() error {
	corrected := customerHosts("late", len(correctionAges))
	if err := c.changeDNS("set-default-ipv4", `{"ip":%q}`, elsewhere); err != nil {
		return err
	}

	ordersBefore := c.caLog.count("Added order")
	if err := c.addDomains(slices.Concat(customerHosts("never", domainsWithNoDNS), corrected)...); err != nil {
		return err
	}

	seconds, failures := make([]float64, len(corrected)), make(chan error)
	for i, host := range corrected {
		time.AfterFunc(correctionAges[i], func() {
			began := time.Now()
			err := c.changeDNS("add-a", `{"host":%q,"addresses":[%q]}`, host+".", nodeIP(0))
			if err == nil {
				err = c.waitForCertificate(host, allNodes, 5*time.Minute)
			}
			seconds[i] = time.Since(began).Seconds()
			log.Printf("corrected at the age of %v: ready after %.1f s", correctionAges[i], seconds[i])
			failures <- err
		})
	}
	for range corrected {
		if err := <-failures; err != nil {
			return err
		}
	}

	printResult("domain_corrected_max_s", slices.Max(seconds))
	printResult("domain_waiting_orders", float64(c.caLog.count("Added order")-ordersBefore-len(corrected)))
	printResult("domain_waiting_orders_trials", domainsWithNoDNS)
	return nil
}

// measureDomainsWithKills kills an issuer while it works on a batch of domains. The first node stays, because the
// records lead to it.
func (c *acmeCluster) measureDomainsWithKills() error {
	rnd := rand.New(rand.NewPCG(1, 1))
	hosts := customerHosts("kill", issuerKills*domainsPerKill)
	interrupted, lost := 0, 0
	for round := range issuerKills {
		batch, victim := hosts[round*domainsPerKill:][:domainsPerKill], 1+round%2
		ordersBefore := c.caLog.count("Added order")
		if err := c.addDomains(batch...); err != nil {
			return err
		}

		// Each round strikes at another stage of the orders.
		for began := time.Now(); c.caLog.count("Added order") == ordersBefore && time.Since(began) < time.Minute; {
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond)
		c.processes[victim].Kill()

		for _, host := range batch {
			if !c.hasCertificate(0, host) {
				interrupted++
			}
		}
		for _, host := range batch {
			if err := c.waitForCertificate(host, []int{0, 3 - victim}, 2*time.Minute); err != nil {
				return err
			}
		}
		if err := c.rejoin(victim); err != nil {
			return err
		}
	}

	repeated := 0
	for _, host := range hosts {
		switch n := c.validations(host); {
		case n == 0:
			return fmt.Errorf("the CA's log has no validation for %s", host)
		case n > 2:
			repeated++
		}
		if c.waitForCertificate(host, allNodes, 30*time.Second) != nil {
			lost++
		}
	}
	printResult("domain_kills_lost", float64(lost))
	printResult("domain_kills_validated_thrice", float64(repeated))
	printResult("domain_kills_trials", float64(interrupted))
	return nil
}
