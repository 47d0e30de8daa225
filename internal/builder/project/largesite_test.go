package project

import (
	"fmt"
	"io/fs"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

func TestLargeSiteWaitsForNodesThatCanReadIt(t *testing.T) {
	site := files{"wrangler.json": `{"assets": {"directory": "public"}}`}
	for i := range bundle.MaxEntries/2 + 1 {
		site[fmt.Sprintf("public/%d/index.html", i)] = ""
	}
	p, err := Load(site.write(t), Options{Compatibility: "0.6"})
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

	const level = uint32(feature.LargeSites)
	before, now := bundle.UnsupportedManifestKey(p.Manifest, level-1), bundle.UnsupportedManifestKey(p.Manifest, level)
	if before == "" || now != "" {
		t.Errorf("unsupported by the previous release: %q; by this one: %q", before, now)
	}
}
