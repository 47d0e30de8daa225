package project

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestIncludedFilesGiveTheSameBundleFromEveryCheckout(t *testing.T) {
	pack := func(release string, checkedOut time.Time) []byte {
		dir := files{
			"perigee.toml":   "name = 'shop'\nsource = 'app.js'\ninclude = ['views']",
			"app.js":         "import fs from 'node:fs'; export default () => new Response(fs.readFileSync('views/page.ejs'))",
			"views/page.ejs": "page",
		}.write(t)
		if err := os.Chtimes(filepath.Join(dir, "views/page.ejs"), checkedOut, checkedOut); err != nil {
			t.Fatal(err)
		}

		p, err := Load(dir, Options{Compatibility: release})
		if err != nil {
			t.Fatal(err)
		}
		archive, err := p.Pack(nil)
		if err != nil {
			t.Fatal(err)
		}
		content, _ := io.ReadAll(archive.Open()) // the archive is in memory
		return content
	}

	for release, want := range map[string]bool{"0.9": false, "0.10": true} {
		if same := bytes.Equal(pack(release, time.Unix(1e9, 0)), pack(release, time.Now())); same != want {
			t.Errorf("with the defaults of %s, equal bundles: %v, want %v", release, same, want)
		}
	}
}
