//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
)

// inEurope keeps the hash of a name from giving the measured region a replica.
const inEurope = "[placement]\nwarm = { fra = 1, ams = 1 }\n"

// apps consists of one function for each kind of app. A step is a whole visit to one of them, on a new connection.
var apps = &site{
	deploy:   deployApps,
	stateful: []string{"sql", "objects"},
	steps: []step{
		{"static", false, func(b *browser) error { return loadLandingPage(b.at("static")) }},
		shopVisit("sql", "40"),
		shopVisit("objects", "40"),
		shopVisit("api", "ok"),
		shopVisit("postgres", "40"),
		shopVisit("function", "40"),
	},
}

// shopVisit opens a page and sends an order. Each makes four calls, which return result.
func shopVisit(kind, result string) step {
	want := strings.TrimSpace(strings.Repeat(result+" ", 4))
	return step{kind, false, func(b *browser) error {
		b = b.at(kind)
		if err := b.get("/products", want); err != nil {
			return err
		}
		return b.send(http.MethodPost, "/orders", b.id, http.StatusOK, want)
	}}
}

func deployApps(ctx context.Context, w *world) error {
	prices := "name = \"prices\"\nsource = \"prices.ts\"\nprivate = true\nallowed_callers = [\"function\"]\n" + inEurope
	if err := w.deploy(ctx, "prices", "prices", map[string][]byte{"perigee.toml": []byte(prices)}); err != nil {
		return err
	}

	files := landingPage()
	files["wrangler.json"] = []byte(`{"name": "static", "compatibility_date": "2026-04-01", "assets": {"directory": "public"}}`)
	files["perigee.toml"] = []byte(inEurope)
	if err := w.deploy(ctx, "static", "", files); err != nil {
		return err
	}

	for _, shop := range []struct{ kind, scheme, address, bindings string }{
		{kind: "sql", bindings: `"d1_databases": [{"binding": "DB", "database_name": "shop"}],`},
		{kind: "objects", bindings: `"durable_objects": {"bindings": [{"name": "STOCK", "class_name": "Stock"}]},
			"migrations": [{"tag": "v1", "new_sqlite_classes": ["Stock"]}],`},
		{kind: "api", scheme: "http", address: w.api.Addr},
		{kind: "postgres", scheme: "tcp", address: w.postgres},
		{kind: "function", bindings: `"services": [{"binding": "PRICES", "service": "prices"}],`},
	} {
		manifest := inEurope
		if shop.address != "" {
			manifest = fmt.Sprintf("outbound = [\"%s://%s\"]\n%s", shop.scheme, shop.address, manifest)
		}
		wrangler := fmt.Sprintf(`{"name": %[1]q, "main": "shop.ts", "compatibility_date": "2026-04-01", %[2]s "vars": {"KIND": %[1]q, "ADDRESS": %[3]q}}`,
			shop.kind, shop.bindings, shop.address)
		if err := w.deploy(ctx, shop.kind, "shop", map[string][]byte{"wrangler.json": []byte(wrangler), "perigee.toml": []byte(manifest)}); err != nil {
			return err
		}
	}

	// The owner creates the Durable Object in Frankfurt. One request to another path teaches no route.
	fra := w.nodeIn("fra").Node
	_, err := visit(ctx, fra, fra, []step{{"stock", false, func(b *browser) error { return b.at("objects").get("/stock", "40") }}})
	return err
}
