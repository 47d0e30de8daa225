package project

import (
	"fmt"
	"io/fs"
	"testing"

	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestLargeSiteIsPackedWhole(t *testing.T) {
	site := files{"wrangler.json": `{"assets": {"directory": "public"}}`}
	for i := range bundle.MaxEntries/2 + 1 {
		site[fmt.Sprintf("public/%d/index.html", i)] = ""
	}
	p, err := Load(site.write(t), Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}

	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fs.Stat(b.Files, "5000/index.html"); err != nil {
		t.Error(err)
	}
}
