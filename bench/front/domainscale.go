package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	fewDomains         = 100
	domainsAddedSingly = 20

	// The rounds are short, so that both clusters see the same machine. Together they span many garbage collections.
	cpuRounds          = 60
	requestsPerRound   = 1000
	handshakesPerRound = 300
)

// measureManyDomains compares a cluster that gets count domains with one that has none. Rounds alternate between them,
// so that the machine's other work affects both.
func measureManyDomains(small, large *acmeCluster, count int) error {
	hosts, began := customerHosts("customer", count), time.Now()
	large.caProxy.hidesRetryAfter.Store(true)
	if err := large.activate(hosts...); err != nil {
		return err
	}
	large.caProxy.hidesRetryAfter.Store(false)
	printResult("domains_active", float64(count))
	printResult("domains_activation_s", time.Since(began).Seconds())

	// The large cluster's handshakes go through all of its hosts, so that no small cache can hide their cost.
	route, next := defaultHost(domainsFunction), 0
	hostOf := func(c *acmeCluster) string {
		if c == small {
			return route
		}
		next++
		return hosts[next%len(hosts)]
	}

	for _, m := range []struct {
		name    string
		measure func(*acmeCluster) (float64, error)
	}{
		{"domains_request_cpu_ratio", func(c *acmeCluster) (float64, error) {
			return c.cpuSecondsOf(func() error { return c.sendRequests(hostOf(c)) })
		}},
		{"domains_handshake_cpu_ratio", func(c *acmeCluster) (float64, error) {
			return c.cpuSecondsOf(func() error { return c.shakeHands(hostOf) })
		}},
	} {
		ratio, err := ratioOfTotals(small, large, m.measure)
		if err != nil {
			return err
		}
		printResult(m.name, ratio)
	}

	var addedBytes int64
	for _, i := range allNodes {
		addedBytes = max(addedBytes, residentBytes(large.processes[i].PID())-residentBytes(small.processes[i].PID()))
	}
	printResult("domains_added_mib", float64(addedBytes>>20))

	status, err := compareClusters(small, large, (*acmeCluster).timeStatus, func(_, b float64) float64 { return b })
	if err != nil {
		return err
	}
	printResult("domains_status_s", status)

	if err := small.activate(hosts[:min(fewDomains, count)]...); err != nil {
		return err
	}
	if err := measureSingleAdds(small, large); err != nil {
		return err
	}

	// A hundred domains add no measurable time to the small cluster's restart.
	timeRestart := func(c *acmeCluster) (float64, error) { return c.timeRestart(hosts[0]) }
	restart, err := compareClusters(small, large, timeRestart, func(a, b float64) float64 { return b - a })
	if err != nil {
		return err
	}
	printResult("domains_added_restart_s", restart)
	return nil
}

// ratioOfTotals returns the sum of the large cluster's results, relative to the small one's. A median would leave out the
// large heap's garbage collections, which are rare and long.
func ratioOfTotals(small, large *acmeCluster, measure func(*acmeCluster) (float64, error)) (float64, error) {
	var totals [2]float64
	for range cpuRounds {
		for i, c := range []*acmeCluster{small, large} {
			result, err := measure(c)
			if err != nil {
				return 0, err
			}
			totals[i] += result
		}
	}
	return totals[1] / totals[0], nil
}

// compareClusters returns the median of compare over several rounds.
func compareClusters(small, large *acmeCluster, measure func(*acmeCluster) (float64, error), compare func(small, large float64) float64) (float64, error) {
	var results []float64
	for range measurementRounds {
		a, err := measure(small)
		if err != nil {
			return 0, err
		}
		b, err := measure(large)
		if err != nil {
			return 0, err
		}
		results = append(results, compare(a, b))
	}
	return stats.Median(results), nil
}

// cpuSecondsOf returns the CPU time that all three nodes use while f runs.
func (c *acmeCluster) cpuSecondsOf(f func() error) (float64, error) {
	total := func() (sum time.Duration, err error) {
		for _, p := range c.processes {
			used, err := cpuTimeOf(p.PID())
			if err != nil {
				return 0, err
			}
			sum += used
		}
		return sum, nil
	}

	before, err := total()
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := total()
	return (after - before).Seconds(), err
}

func (c *acmeCluster) sendRequests(host string) error {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: c.roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, c.processes[0].addr)
		},
	}
	defer transport.CloseIdleConnections()

	client := &http.Client{Transport: transport}
	for range requestsPerRound {
		resp, err := client.Get("https://" + host + "/")
		if err != nil {
			return err
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || string(body) != responseBody {
			return fmt.Errorf("%s answered %s with %q: %v", host, resp.Status, body, err)
		}
	}
	return nil
}

func (c *acmeCluster) shakeHands(hostOf func(*acmeCluster) string) error {
	for range handshakesPerRound {
		if host := hostOf(c); !c.hasCertificate(0, host) {
			return fmt.Errorf("the handshake for %s failed", host)
		}
	}
	return nil
}

func (c *acmeCluster) timeStatus() (float64, error) {
	began := time.Now()
	_, err := c.nodes[0].run("status")
	return time.Since(began).Seconds(), err
}

// timeRestart returns the time from the start of a killed node until it presents a host's certificate.
func (c *acmeCluster) timeRestart(host string) (float64, error) {
	const node = 2
	c.processes[node].Kill()

	began := time.Now()
	if err := c.start(node); err != nil {
		return 0, err
	}
	err := c.waitForCertificate(host, []int{node}, time.Minute)
	return time.Since(began).Seconds(), err
}

// measureSingleAdds compares the CPU time from the command to the certificate. It subtracts that of an idle period of the
// same length, which would pull the ratio towards 1.
func measureSingleAdds(small, large *acmeCluster) error {
	var perDomain [2]float64
	for i, c := range []*acmeCluster{small, large} {
		began := time.Now()
		busy, err := c.cpuSecondsOf(c.addSingly)
		if err != nil {
			return err
		}

		took := time.Since(began)
		idle, err := c.cpuSecondsOf(func() error {
			time.Sleep(took)
			return nil
		})
		if err != nil {
			return err
		}

		size := []string{"few", "many"}[i]
		perDomain[i] = (busy - idle) / domainsAddedSingly
		printResult("domain_add_cpu_ms_"+size, perDomain[i]*1000)
		printResult("domains_idle_cpu_ms_per_s_"+size, idle*1000/took.Seconds())
	}
	printResult("domain_add_cpu_ratio", perDomain[1]/perDomain[0])
	return nil
}

// addSingly pauses instead of polling, because the handshakes of a poll would cost more than the domain.
func (c *acmeCluster) addSingly() error {
	hosts := customerHosts("single", domainsAddedSingly)
	for _, host := range hosts {
		if err := c.addDomains(host); err != nil {
			return err
		}
		time.Sleep(time.Second)
	}

	time.Sleep(5 * time.Second)
	for _, host := range hosts {
		if err := c.waitForCertificate(host, allNodes, time.Minute); err != nil {
			return err
		}
	}
	return nil
}
