package worker

import (
	"errors"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
)

// hostReporter fails each request with its host as the error.
type hostReporter struct{}

func (hostReporter) RoundTrip(r *http.Request) (*http.Response, error) {
	return nil, errors.New(r.URL.Host)
}

func TestProductionNamesResolveToListedEnvironments(t *testing.T) {
	view := &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{}}}
	for name, of := range map[string]string{"stock": "", "stock-staging": "stock", "mail": "", "mail-staging": "mail", "pay-staging": "", "tax-staging": "tax"} {
		view.Desired.Functions[name] = &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{Environment: perigee.Environment{Of: of}}}}
	}
	m := &perigee.Manifest{Outbound: []string{"fn:stock-preview-a-12345678", "fn:stock-staging", "fn:mail-staging", "fn:mail", "fn:pay-staging"}}
	hostFor := func(host string) string {
		r, _ := http.NewRequest("GET", "http://"+host+"/", nil)
		_, err := withEnvironmentNames(m, func() *perigee.View { return view }, hostReporter{}).RoundTrip(r)
		return err.Error()
	}
	if got := hostFor("stock.internal"); got != "stock.internal" {
		t.Errorf("production's request went to %s", got)
	}
	m.Environment.Name = "qa"
	for host, want := range map[string]string{
		"Stock.internal":            "stock-staging.internal", // the preview before it is not deployed
		"jobs.stock.queue.internal": "jobs.stock-staging.queue.internal",
		"stock.queue.internal":      "stock.queue.internal",
		"stock.state.internal":      "stock.state.internal",
		"mail.internal":             "mail.internal", // listed itself
		"pay.internal":              "pay.internal",  // pay-staging only has such a name
		"tax.internal":              "tax.internal",  // tax-staging is not listed
	} {
		if got := hostFor(host); got != want {
			t.Errorf("%s went to %s, want %s", host, got, want)
		}
	}
}
