package project

import "testing"

func TestShortStacksAndUTF8HeadersFollowTheDefaults(t *testing.T) {
	const wrangler = `{"name": "a", "main": "a.js", "compatibility_date": "2026-01-01"}`
	const manifest = "name = 'a'\nsource = 'a.js'\n"
	for _, c := range []struct {
		file, text       string
		dev, short, utf8 bool
	}{
		{file: "wrangler.json", text: wrangler, short: true, utf8: true},
		{file: "wrangler.json", text: wrangler, dev: true, utf8: true},
		{file: "perigee.toml", text: manifest + "async_stacks = true"},
		{file: "perigee.toml", text: manifest + "async_stacks = false", dev: true, short: true},
	} {
		p, err := Load(files{c.file: c.text, "a.js": "export default {}"}.write(t), Options{Dev: c.dev})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.finalRuntimeConfig(); got.ShortStacks != c.short || got.UTF8Headers != c.utf8 {
			t.Errorf("%+v: got short stacks %t and UTF-8 %t", c, got.ShortStacks, got.UTF8Headers)
		}
	}
}
