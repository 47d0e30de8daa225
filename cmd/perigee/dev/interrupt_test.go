package dev

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/join"
)

type writerFunc func(text string)

func (f writerFunc) Write(b []byte) (int, error) {
	f(string(b))
	return len(b), nil
}

func TestEditInterruptsAStartupThatHangs(t *testing.T) {
	need.Long(t)
	enginetest.CodeDir(t) // skips with -short
	defer slog.SetDefault(slog.Default())

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	shop := scriptProject(t, "shop", "for (;;); export default () => new Response('never');")
	fix := sync.OnceFunc(func() {
		time.Sleep(50 * time.Millisecond) // file times are coarser than the clock
		write(t, filepath.Join(shop.Dir, "app.js"), "export default () => new Response('fixed');")
	})

	cfg := Config{Regions: []string{"fra"}, Projects: []Project{shop}, Context: ContextName, Stdout: t.Output()}
	cfg.Address, _ = ParseAddress("") // the default is valid
	cfg.SaveContext = func(*join.LoggedIn) (string, func(), error) { return t.TempDir(), func() {}, nil }
	cfg.Stderr = writerFunc(func(text string) {
		t.Log(text)
		if strings.Contains(text, "sending shop") {
			fix()
		}
		if strings.Contains(text, "save to retry") {
			t.Error("the deploy has waited for the startup to fail")
		}
	})
	cfg.PrintJSON = func(info Info) error {
		expectBody(t, info.FunctionURL, "localhost", "fixed")
		cancel()
		return nil
	}
	if err := Run(ctx, cfg); err != nil {
		t.Fatal(err)
	}
}
