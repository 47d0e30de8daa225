//go:build linux

package internet_test

import (
	"fmt"
	"net/http"
	"net/http/httptrace"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/internet"
)

const patience = 3 * time.Minute

// guide holds the text of the cluster guide, with the addresses of the lab's machines in place of the examples.
type guide struct {
	*testing.T
	text     string
	internet *internet.Internet
	machines map[perigee.Region]*cluster.Member
}

func TestClusterGuideLeadsToTrustedPageThroughNearestGateway(t *testing.T) {
	g := openGuide(t)
	fra := g.machines["fra"]

	g.shell(fra, g.lines(`perigee cluster init .*--dns .*`)[0]+" "+strings.Join(g.internet.ACMEFlags(), " "))
	g.must(fra.Restart(t.Context()))
	for i, region := range []perigee.Region{"ams", "wdc"} {
		token, err := fra.Run(t.Context(), "sh", "-c", g.lines(`perigee token create --region ` + string(region))[0])
		g.must(err)
		join := strings.Replace(g.lines(`perigee node run --join .*`)[i], "pgt1_…", strings.TrimSpace(token), 1)
		g.must(g.machines[region].Start(strings.Fields(join)[1:]...))
		g.must(g.machines[region].WaitUp(t.Context()))
	}
	delegation := strings.Join(g.lines(`\S+\. +(A|NS) +\S+`), "\n")
	g.must(g.internet.SetRecords(delegation))

	// No real table has the lab's addresses.
	for _, server := range []*cluster.Member{fra, g.machines["wdc"]} {
		g.shell(server, fmt.Sprintf(`echo 'geo_databases = [%q]' >> node.toml && perigee node upgrade`, g.internet.GeoDatabase))
	}

	printed := g.shell(fra, `perigee new shop --lang site && printf '[[route]]\nhost = "www.example.com"\n' >> shop/perigee.toml && perigee deploy shop`)
	record := regexp.MustCompile(`www\.example\.com\.? +CNAME +\S+`).FindString(printed)
	if record == "" {
		t.Fatalf("the deploy printed no CNAME record:\n%s", printed)
	}
	g.must(g.internet.SetRecords(delegation + "\n" + record))

	nearest := map[perigee.Region][]perigee.Region{"fra": {"fra", "ams"}, "wdc": {"wdc"}, "sjc": {"wdc"}}
	for _, v := range g.internet.Visitors {
		visit := func() error { return g.visit(v, nearest[v.Region]) }
		g.await("a visit from "+string(v.Region), visit)
		for range 5 {
			g.must(visit())
		}
	}
	g.await("a healthy status", func() error {
		out, err := fra.Exec(t.Context(), "status", "--check")
		if err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

func openGuide(t *testing.T) *guide {
	if os.Getenv("PERIGEE_LAB") == "" {
		t.Skip("lab test: run `make lab` as root")
	}
	if err := lab.Supported(); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	g := &guide{T: t, machines: map[perigee.Region]*cluster.Member{}}
	l, err := lab.New(lab.Config{Binary: os.Getenv("PERIGEE_LAB"), Env: []string{"NO_PROXY=*"}})
	g.must(err)
	t.Cleanup(func() {
		for _, m := range g.machines {
			if t.Failed() {
				t.Logf("--- %s\n%s", m.ID, m.LogTail())
			}
		}
		g.must(l.Close())
	})
	g.internet, err = internet.Start(t.Context(), l, "fra", "wdc", "sjc")
	g.must(err)
	t.Cleanup(g.internet.Close)

	page, err := os.ReadFile("../../../../docs/operate/cluster.md")
	g.must(err)
	g.text = strings.ReplaceAll(string(page), "\\\n", "")
	for region, example := range map[perigee.Region]string{"fra": "203.0.113.7", "ams": "198.51.100.20", "wdc": "192.0.2.33"} {
		m, err := cluster.NewMember(l, perigee.NodeID(region+"-1"), region, lab.NodeConfig{Disk: 4 << 30})
		g.must(err)
		g.must(g.internet.Connect(m.Node))
		g.machines[region] = m
		g.text = strings.ReplaceAll(g.text, example, m.Addr().String())
	}
	return g
}

// lines returns the lines of the guide that match a pattern.
func (g *guide) lines(pattern string) []string {
	lines := regexp.MustCompile("(?m)^"+pattern+"$").FindAllString(g.text, -1)
	if len(lines) == 0 {
		g.Fatalf("the guide has no line like %q", pattern)
	}
	return lines
}

// shell runs a script, and returns both of its outputs.
func (g *guide) shell(m *cluster.Member, script string) string {
	g.Helper()
	out, err := m.Run(g.Context(), "sh", "-c", "exec 2>&1; "+script)
	g.Logf("%s$ %s\n%s", m.ID, script, out)
	g.must(err)
	return out
}

// visit types the host into a new browser, which is redirected to HTTPS.
func (g *guide) visit(v *internet.Visitor, gateways []perigee.Region) error {
	var reached string
	trace := &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) { reached = c.Conn.RemoteAddr().String() }}
	request, err := http.NewRequestWithContext(httptrace.WithClientTrace(g.Context(), trace), http.MethodGet, "http://www.example.com/", nil)
	g.must(err)

	client := &http.Client{Transport: v.NewTransport(), Timeout: time.Minute}
	defer client.CloseIdleConnections()
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	isNear := slices.ContainsFunc(gateways, func(r perigee.Region) bool { return reached == g.machines[r].Addr().String()+":443" })
	if response.StatusCode != http.StatusOK || !isNear {
		return fmt.Errorf("got %s from %s, want a page over HTTPS from one of %v", response.Status, reached, gateways)
	}
	return nil
}

func (g *guide) await(what string, f func() error) {
	g.Helper()
	began := time.Now()
	pace := time.Tick(time.Second)
	g.must(cluster.Until(g.Context(), patience, "wait for "+what, func() error {
		<-pace
		return f()
	}))
	g.Logf("%s: after %v", what, time.Since(began).Round(time.Second))
}

func (g *guide) must(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}
