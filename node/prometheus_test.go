package node_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	alertRulesFile       = "../configs/prometheus-alerts.yml"
	grafanaDashboardFile = "../configs/grafana-dashboard.json"
)

// TestAlertRulesFireOnTheirConditions checks with promtool that each alert fires for its condition, and stays quiet for
// a healthy cluster.
func TestAlertRulesFireOnTheirConditions(t *testing.T) {
	t.Parallel()
	const tests = "testdata/alerts_test.yml"
	if out, err := exec.Command(need.Tool(t, "promtool"), "test", "rules", tests).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	rules, err := os.ReadFile(alertRulesFile)
	noError(t, err)
	cases, err := os.ReadFile(tests)
	noError(t, err)
	for _, alert := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		if !strings.Contains(string(cases), `alertname="`+alert[1]+`"`) {
			t.Errorf("%s has no case for %s", tests, alert[1])
		}
	}
}

// TestAlertAndGrafanaQueriesRunOnRealPrometheus lets Prometheus scrape a node whose functions misbehave, and runs the
// queries of the alert rules and of the Grafana dashboard.
func TestAlertAndGrafanaQueriesRunOnRealPrometheus(t *testing.T) {
	need.Long(t)
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	program := need.Tool(t, "prometheus")
	t.Parallel()
	f := cluster(t, "fra")
	m := f.Members()[0]
	metrics := httptest.NewServer(node.MonitoringHandler(m.Node()))
	t.Cleanup(metrics.Close)
	p := startPrometheus(t, program, metrics.Listener.Addr().String())

	noError(t, f.Deploy(t.Context(), `name = "shop"
wasm = "f.wasm"
health = "/ok"
budget = { amount = "1000000", price = { requests = "1" } }
on = [{ cron = "0 0 1 1 *", path = "/yearly" }, { queue = "mail", path = "/", retry = 0 }]
state.carts.size = "1MiB"
sql.main = {}
blob.files = {}
`, string(throwAtRoot("TypeError: no cart"))))
	noError(t, f.Deploy(t.Context(), `name = "spent"
wasm = "f.wasm"
budget = { amount = "1", price = { requests = "1" } }
`, string(wasmtest.Answer("spent"))))
	functions := []string{"shop", "spent", "stock", "tried", deployThrowing(t, f, "", shopStaging), deployThrowing(t, f, "", shopPreview)}
	for _, name := range []string{"stock", "tried"} {
		d, _, err := deployAs(t.Context(), f.Operator(), pack(t, name, wasmtest.Answer("good"), perigee.Policy{}))
		noError(t, err)
		warm(t, f, name, d.Revision)
	}
	splits, broken := splitFixture{f, t}, pack(t, "tried", trapAtRoot(), perigee.Policy{})
	broken.Health = "/ok"
	splits.must(splits.deploySplit(pack(t, "stock", wasmtest.Answer("next"), perigee.Policy{}), 50))
	splits.must(splits.deploySplit(broken, 100))
	operator := dialAdmin(t, f, m.ID(), f.Operator().Key)
	for request, body := range map[string]string{
		"POST /v1/queue/shop/mail":           "fails",
		"POST /v1/queue/shop/mail?delay=1h":  "waits",
		"PUT /v1/state/shop/carts?uri=/anna": strings.Repeat("x", 1_000_000),
	} {
		eventually(t, time.Minute, request, func() error {
			if status, text := operator.send(t, request, "", []byte(body)); status/100 != 2 {
				return fmt.Errorf("%d %s", status, text)
			}
			return nil
		})
	}
	// A rate needs an increase between two scrapes, so requests continue until each query has a result.
	await := func(query string) (series []map[string]string) {
		t.Helper()
		eventually(t, time.Minute, query, func() (err error) {
			if series, err = p.query(query); len(series) > 0 {
				return nil
			}
			for _, name := range functions {
				_, _ = get(t.Context(), f, m, name) // a failure shows as a timeout
			}
			time.Sleep(100 * time.Millisecond)
			return cmp.Or(err, fmt.Errorf("no result"))
		})
		return series
	}
	for _, query := range []string{
		`perigee_queue_waiting_messages{function="shop", queue="mail"} == 1`,
		`perigee_queue_deliveries_total{function="shop", queue="mail", outcome="dead"} == 1`,
		`perigee_bucket_keys{function="shop", bucket="carts"} == 1`,
		`perigee_budget_spent{budget="function spent"} >= 1`,
		`rate(perigee_function_exceptions_total{function="shop", entry_region="fra"}[5m]) > 0.02`,
		`rate(perigee_function_refused_total{function="spent"}[5m]) > 0.1`,
		`perigee_function_problem{function="tried", kind="split_rolled_back"}`,
		`rate(perigee_function_requests_total{function="spent", status="5xx"}[5m]) > 0.02`,
	} {
		await(query)
	}

	t.Log("alert rules")
	expected := map[string]bool{
		"PerigeeFunctionErrors": true, "PerigeeFunctionExceptions": true, "PerigeeFunctionRefused": true, "PerigeeQueueDeadLetters": true,
		"PerigeeBucketAlmostFull": true, "PerigeeBudgetAlmostSpent": true, "PerigeeBudgetSpent": true,
		"PerigeeEnvironmentErrors": true, "PerigeeSplitRolledBack": true, "PerigeeProblem": true,
	}
	dependsOnMachine := map[string]bool{"PerigeeFunctionSlow": true, "PerigeeNodeDown": true, "PerigeeClusterDown": true} // a busy machine may miss a scrape
	var rules struct {
		Groups []struct {
			Rules []struct {
				Name, Query string
				Labels      struct{ Severity admin.Severity }
			}
		}
	}
	noError(t, p.get("rules", nil, &rules))
	selector := regexp.MustCompile(`\b(perigee_\w+|up)(\{[^}]*\})?`)
	reference, err := os.ReadFile("../docs/reference/metrics.md") // generated from the registry
	noError(t, err)
	alerted := map[string]admin.Severity{} // the worst alert of each function
	for _, group := range rules.Groups {
		for _, rule := range group.Rules {
			for _, s := range selector.FindAllString(rule.Query, -1) { // a misspelled name would silence the alert forever
				// Backups need an S3 service, and most kinds of problem are absent here.
				if name, _, _ := strings.Cut(s, "{"); strings.HasPrefix(name, "perigee_backup_") || strings.HasSuffix(name, "_problem") {
					if !strings.Contains(string(reference), "`"+name+"`") {
						t.Errorf("%s: there is no metric %s", rule.Name, name)
					}
					continue
				}
				await(strings.TrimSuffix(s, `{outcome="overloaded"}`)) // this series appears only under overload
			}
			if expected[rule.Name] {
				for _, labels := range await("(" + rule.Query + ") and on() up == 1") { // a missed scrape hides labels
					name := cmp.Or(labels["function"], strings.TrimPrefix(labels["budget"], "function "))
					brief := name == "tried" && rule.Name == "PerigeeFunctionErrors" // the rollback comes before the alert's delay ends
					if name != "" && !brief && alerted[name] != admin.SeverityCritical {
						alerted[name] = cmp.Or(rule.Labels.Severity, admin.Severity(labels["severity"]))
					}
				}
				delete(expected, rule.Name)
			} else if series, err := p.query(rule.Query); err != nil || (len(series) > 0 && !dependsOnMachine[rule.Name]) {
				t.Errorf("%s: got %v and error %v, want no result", rule.Name, series, err)
			}
		}
	}
	if len(expected) > 0 {
		t.Errorf("Prometheus did not load %v", expected)
	}

	t.Log("agreement with the status")
	want := map[string]admin.Severity{"shop": admin.SeverityCritical, "spent": admin.SeverityCritical, "shop-staging": admin.SeverityWarning, "tried": admin.SeverityWarning}
	if !maps.Equal(alerted, want) {
		t.Errorf("the alerts give the severities %v, want %v", alerted, want)
	}
	eventually(t, time.Minute, "the status agrees with the alerts", func() error {
		for _, name := range functions {
			_, _ = get(t.Context(), f, m, name)
		}
		h, err := operator.Health(t.Context())
		reported := map[string]admin.Severity{}
		for _, p := range slices.Backward(h.Problems) { // the worst comes last
			if p.Subject.Function != "" && p.Severity != admin.SeverityInfo {
				reported[p.Subject.Function] = p.Severity
			}
		}
		if err == nil && !maps.Equal(reported, want) {
			return fmt.Errorf("%+v", h)
		}
		return err
	})

	t.Log("Grafana dashboard")
	var dashboard struct {
		Templating struct {
			List []struct{ Type, Query string }
		}
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr, LegendFormat string }
		}
	}
	text, err := os.ReadFile(grafanaDashboardFile)
	noError(t, err)
	noError(t, json.Unmarshal(text, &dashboard))
	variables := strings.NewReplacer("$job", "perigee", "$function", ".+", "$region", "fra", "$__rate_interval", "5m")
	for _, v := range dashboard.Templating.List {
		if v.Type != "query" {
			continue
		}
		parts := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Query)
		if parts == nil || await(variables.Replace(parts[1]))[0][parts[2]] == "" {
			t.Errorf("the variable query %s has no values", v.Query)
		}
	}
	for _, panel := range dashboard.Panels {
		if len(panel.Targets) == 0 && panel.Type != "row" {
			t.Errorf("panel %q has no query", panel.Title)
		}
		for _, target := range panel.Targets {
			labels := await(variables.Replace(target.Expr))[0]
			for _, used := range regexp.MustCompile(`\{\{(\w+)\}\}`).FindAllStringSubmatch(target.LegendFormat, -1) {
				if labels[used[1]] == "" {
					t.Errorf("panel %q: the legend uses %s, but the result has the labels %v", panel.Title, used[0], labels)
				}
			}
		}
	}
}

// prometheusServer is the address of a running Prometheus.
type prometheusServer string

func startPrometheus(t *testing.T, program, target string) prometheusServer {
	dir := t.TempDir()
	rules, err := filepath.Abs(alertRulesFile)
	noError(t, err)
	config := fmt.Sprintf(`global: {scrape_interval: 1s, scrape_timeout: 1s}
rule_files: [%q]
scrape_configs: [{job_name: perigee, static_configs: [{targets: [%q]}]}]
`, rules, target)
	noError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	addr, err := freeport.Addr("127.0.0.1")
	noError(t, err)
	cmd := exec.CommandContext(t.Context(), program, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+addr, "--log.level=warn")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	noError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed when the test ends
	return prometheusServer(addr)
}

func (p prometheusServer) get(path string, params url.Values, data any) error {
	resp, err := http.Get("http://" + string(p) + "/api/v1/" + path + "?" + params.Encode())
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %v", resp.Status, body, err)
	}
	return json.Unmarshal(body, &struct{ Data any }{data})
}

// query returns the labels of each series in the result of an instant query.
func (p prometheusServer) query(query string) (series []map[string]string, err error) {
	var data struct {
		Result []struct{ Metric map[string]string }
	}
	err = p.get("query", url.Values{"query": {query}}, &data)
	for _, r := range data.Result {
		series = append(series, r.Metric)
	}
	return series, err
}
