package edgeproxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
)

func routeTenants(m *perigee.Manifest) {
	m.Routes = []perigee.Route{{Host: "*.tenants.test"}, {Host: "exact.tenants.test", Path: "/api"}}
}

func TestWildcardRouteMatchesOneLabelAndCachesHostsApart(t *testing.T) {
	p, guest, w := cachedProxy(t, perigee.Cache{}, "Cache-Control", "max-age=1000")
	w.change(routeTenants)

	for host, want := range map[string]int{
		"a.tenants.test":     200,
		"b.tenants.test":     200,
		"exact.tenants.test": 404,
		"a.b.tenants.test":   404,
		"tenants.test":       404,
		"*.tenants.test":     400,
		"a_b.tenants.test":   400,
	} {
		r := request("GET", "/", nil)
		r.Host = host
		rec, _ := send(p, r)
		equal(t, host, rec.Code, want)
	}
	equal(t, "runs", guest.runs(), 2)
}

func TestHostsOfWildcardRouteShareOneCertificateWithinResidency(t *testing.T) {
	w := newPassWorld(t, newLocal(greet))
	w.change(routeTenants)
	w.change(func(m *perigee.Manifest) { m.Placement.Residency = []string{"fra"} })

	for i := range 5 {
		resp, _ := do(t, client(t, w.outside, w.ca, false), newRequest(t, "GET", fmt.Sprintf("https://t%d.tenants.test/", i), nil))
		equal(t, "status", resp.StatusCode, 200)
		equal(t, "via", receiptOf(t, resp.Header).Via, "wdc")
	}
	equal(t, "certificates", w.ca.signed.Load(), 1)
}

func TestGatewayWithoutWildcardKeyPassesOtherHostsThrough(t *testing.T) {
	w := newPassWorld(t, newLocal(greet))
	payroll := *w.view.Load().Desired.Functions["hello"].Live
	payroll.Manifest.Routes = []perigee.Route{{Host: "payroll.shop.test"}}
	w.change(func(m *perigee.Manifest) {
		m.Routes, m.Placement.Residency = []perigee.Route{{Host: "www.shop.test"}}, nil
	})

	for certificate, via := range map[string]perigee.Region{"*.shop.test": "wdc", "www.shop.test": ""} {
		v := *w.view.Load()
		d, name := *v.Desired, perigee.WebName{Item: perigee.WebCertificate, Name: certificate}
		d.Functions = map[string]*perigee.Function{"hello": d.Functions["hello"], "payroll": {Name: "payroll", Live: &payroll}}
		d.Web = map[perigee.WebName]*perigee.WebEntry{name: {WebName: name}}
		v.Desired = perigee.NewDesired(d)
		w.view.Store(&v)

		resp, _ := do(t, client(t, w.outside, w.ca, false), newRequest(t, "GET", "https://www.shop.test/", nil))
		equal(t, "via, with "+certificate, receiptOf(t, resp.Header).Via, via)
	}
}

func TestLabelsOfPreviewShareOneCertificateAndNameTheirSubdomain(t *testing.T) {
	w := newPassWorld(t, newLocal(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Header.Get(headerSubdomain))
	}))
	w.change(func(m *perigee.Manifest) {
		m.PreviewLabels, m.Routes, m.Placement.Residency = true, nil, []string{"fra"}
	})

	for _, label := range []string{"acme", "xn--bcher-kva", "a--b"} {
		r := newRequest(t, "GET", "https://"+label+"--hello.fn.test/", nil)
		r.Header.Set(headerSubdomain, "forged")
		resp, body := do(t, client(t, w.outside, w.ca, false), r)
		equal(t, "subdomain", body, label)
		equal(t, "via", receiptOf(t, resp.Header).Via, "wdc")
	}
	equal(t, "certificates", w.ca.signed.Load(), 1)

	_, body := do(t, client(t, w.outside, w.ca, false), newRequest(t, "GET", "https://hello.fn.test/", nil))
	equal(t, "subdomain of the preview's own host", body, "")
}
