package admin

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// generalAlert fires for the kinds that have no Alerts.
const generalAlert = "PerigeeProblem"

// trendAlerts judge how a metric develops over 15 minutes or more. The status has no such history.
var trendAlerts = []string{
	"PerigeeFunctionExceptions",
	"PerigeeFunctionRefused",
	"PerigeeFunctionSlow",
	"PerigeeHandlerPanics",
	"PerigeeQueueBacklog",
}

// readAlerts returns the expression of each rule.
func readAlerts(t *testing.T) map[string]string {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	if err := yaml.Unmarshal(readFile(t, "configs/prometheus-alerts.yml"), &file); err != nil {
		t.Fatal(err)
	}

	alerts := map[string]string{}
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			alerts[rule.Alert] = rule.Expr
		}
	}
	return alerts
}

// kindsIn returns the kinds that an expression selects or excludes.
func kindsIn(expr string) (names []string) {
	for _, match := range regexp.MustCompile(`kind[=!~]+"(.*?)"`).FindAllStringSubmatch(expr, -1) {
		names = append(names, strings.Split(match[1], "|")...)
	}
	return names
}

func TestEveryKindHasAnAlert(t *testing.T) {
	alerts := readAlerts(t)
	excluded := kindsIn(alerts[generalAlert])

	for _, kind := range ProblemKinds {
		if slices.Contains(excluded, kind.Name) != (len(kind.Alerts) > 0) {
			t.Errorf("%s must exclude %s if and only if that kind has Alerts", generalAlert, kind.Name)
		}
		for _, name := range slices.Concat(kind.Alerts, kind.AlsoAlerts) {
			if alerts[name] == "" {
				t.Errorf("%s names the alert %s, which does not exist", kind.Name, name)
			}
			condition, _, _ := strings.Cut(alerts[name], "unless")
			if selected := kindsIn(condition); selected != nil && !slices.Contains(selected, kind.Name) {
				t.Errorf("%s names the alert %s, which selects only %v", kind.Name, name, selected)
			}
		}
	}
}

func TestEveryAlertHasAKindOrIsATrend(t *testing.T) {
	explained := append([]string{generalAlert}, trendAlerts...)
	for _, kind := range ProblemKinds {
		explained = slices.Concat(explained, kind.Alerts, kind.AlsoAlerts)
	}

	for name, expr := range readAlerts(t) {
		if !slices.Contains(explained, name) {
			t.Errorf("the status knows nothing of %s: add a kind of problem that names it, or list it in trendAlerts", name)
		}
		for _, kind := range kindsIn(expr) {
			if DescribeProblem(kind).Name == "" {
				t.Errorf("%s names the unknown kind %s", name, kind)
			}
		}
	}
}
