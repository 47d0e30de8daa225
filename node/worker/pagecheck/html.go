package pagecheck

import (
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html"
)

// namedFile is a script or a style sheet that a page loads.
type namedFile struct {
	url  *url.URL
	kind fileKind
}

type fileKind struct{ noun, destination, accept string }

var (
	script     = fileKind{"script", "script", "*/*"}
	styleSheet = fileKind{"style sheet", "style", "text/css,*/*;q=0.1"}
)

// namedFiles returns the files that a current browser loads for a page, in document order.
func namedFiles(text string, page *url.URL) (files []namedFile) {
	doc, err := html.Parse(strings.NewReader(text))
	if err != nil {
		return nil // its elements are nested too deeply
	}

	base := page
	for n := range doc.Descendants() {
		if n.Type != html.ElementNode || n.Namespace != "" {
			continue
		}

		_, hasAddress := attribute(n, "href")
		isFirstBase := n.Data == "base" && hasAddress && base == page
		if isFirstBase && !isInTemplate(n) {
			if base = resolve(page, n, "href"); base == nil {
				return files
			}
		}

		if kind, key := loads(n); key != "" && !isInTemplate(n) {
			if u := resolve(base, n, key); u != nil {
				files = append(files, namedFile{u, kind})
			}
		}
	}
	return files
}

// loads returns the kind of file that an element needs and the attribute with its address, or "" if it needs none.
func loads(n *html.Node) (kind fileKind, key string) {
	has := func(key string) bool {
		_, ok := attribute(n, key)
		return ok
	}
	value := func(key string) string {
		text, _ := attribute(n, key)
		return strings.ToLower(text)
	}
	rel := func(word string) bool { return slices.Contains(strings.Fields(value("rel")), word) }

	switch {
	case has("onerror"): // the page expects that the file may be missing
	case n.Data == "script" && value("src") != "":
		isClassic := slices.Contains([]string{"", "text/javascript", "application/javascript"}, value("type"))
		if value("type") == "module" || (isClassic && !has("nomodule")) {
			return script, "src"
		}
	case n.Data != "link" || value("href") == "":
	case rel("modulepreload"): // some frameworks name their scripts only here and in inline code
		return script, "href"
	case rel("alternate") || has("disabled"):
	case rel("stylesheet") && (value("type") == "" || value("type") == "text/css"):
		return styleSheet, "href"
	}
	return kind, ""
}

func isInTemplate(n *html.Node) bool {
	for parent := range n.Ancestors() {
		if parent.Data == "template" {
			return true
		}
	}
	return false
}

// resolve returns the address in an attribute, or nil if a browser might read it differently than package url.
func resolve(base *url.URL, n *html.Node, key string) *url.URL {
	ref, _ := attribute(n, key)
	u, err := base.Parse(ref)
	if err != nil || strings.Contains(ref, `\`) || !utf8.ValidString(ref) {
		return nil
	}
	return u
}

func attribute(n *html.Node, key string) (value string, ok bool) {
	for _, a := range n.Attr {
		if a.Key == key {
			return strings.TrimSpace(a.Val), true
		}
	}
	return "", false
}
