//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"strings"

	"golang.org/x/sync/errgroup"
)

const (
	testdata = "bench/journeys/testdata"
	club     = "club" // the name of the Worker and of the Django site
)

// site is an app, and the steps of a visit to it.
type site struct {
	deploy   func(context.Context, *world) error
	stateful []string // the functions that have a primary
	steps    []step
}

// step is something that a user waits for. It fails unless the response is the expected one.
type step struct {
	name      string
	onlyReads bool
	run       func(*browser) error
}

var (
	assets = map[string][]byte{"/site.css": randomBytes(8_000), "/site.js": randomBytes(40_000), "/logo.png": randomBytes(30_000)}

	events = step{"events", true, func(b *browser) error { return b.get("/events", "Picnic") }}
	login  = step{"login", false, func(b *browser) error { return b.post("/login", "member", http.StatusSeeOther) }}
	home   = step{"home", true, func(b *browser) error { return b.get("/home", "member") }}
	note   = step{"note", false, func(b *browser) error { return b.post("/notes", b.id, http.StatusSeeOther) }}

	worker = &site{deployWorker, []string{club}, []step{
		{"landing", false, loadLandingPage},
		events, login, home, note,
		{"upload", false, func(b *browser) error { return b.post("/photos/"+b.id, b.photo, http.StatusOK) }},
		{"photo", true, func(b *browser) error { return b.get("/photos/"+b.id, b.photo) }},
		{"pay", false, func(b *browser) error { return b.post("/pay", b.id, http.StatusOK) }},
		{"join", false, func(b *browser) error { return b.openSocket("/rooms/" + string(b.region)) }},
		{"message", false, func(b *browser) error { return b.say(b.id) }},
		{"new_room", false, func(b *browser) error { return b.post("/rooms/"+b.id, b.id, http.StatusOK) }},
	}}

	django = &site{deployDjango, []string{club}, []step{
		{"landing", false, func(b *browser) error { return b.get("/", "<h1>") }},
		events, login, home, note,
	}}
)

func loadLandingPage(b *browser) error {
	if err := b.get("/", "logo.png"); err != nil {
		return err
	}
	var loads errgroup.Group
	for path, content := range assets {
		loads.Go(func() error { return b.get(path, string(content)) })
	}
	return loads.Wait()
}

func deployWorker(ctx context.Context, w *world) error {
	wrangler, err := os.ReadFile(testdata + "/club/wrangler.json")
	if err != nil {
		return err
	}
	cron := "* * * * *"
	if w.firstVisits > 0 {
		cron = "0 3 1 1 *"
	}
	files := landingPage()
	files["wrangler.json"] = []byte(strings.NewReplacer("$API", w.api.Addr, "$CRON", cron).Replace(string(wrangler)))
	files["perigee.toml"] = fmt.Appendf(nil, "outbound = [\"http://%s\"]\n%s", w.api.Addr, w.manifest)
	if err := w.deploy(ctx, "prices", "prices", nil); err != nil {
		return err
	}
	return w.deploy(ctx, club, "club", files)
}

// landingPage returns the files that loadLandingPage expects.
func landingPage() map[string][]byte {
	files := map[string][]byte{"public/index.html": []byte("<link rel=stylesheet href=site.css><script src=site.js></script><img src=logo.png>")}
	for path, content := range assets {
		files["public"+path] = content
	}
	return files
}

func deployDjango(ctx context.Context, w *world) error { return w.deploy(ctx, club, "django", nil) }

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
