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
	pack := func(checkedOut time.Time) []byte {
		dir := files{
			"perigee.toml":   "name = 'shop'\nsource = 'app.js'\ninclude = ['views']",
			"app.js":         "import fs from 'node:fs'; export default () => new Response(fs.readFileSync('views/page.ejs'))",
			"views/page.ejs": "page",
		}.write(t)
		if err := os.Chtimes(filepath.Join(dir, "views/page.ejs"), checkedOut, checkedOut); err != nil {
			t.Fatal(err)
		}

		p, err := Load(dir, Options{})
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

	if !bytes.Equal(pack(time.Unix(1e9, 0)), pack(time.Now())) {
		t.Error("the bundle depends on the time of a file")
	}
}
