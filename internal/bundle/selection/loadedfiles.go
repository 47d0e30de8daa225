package selection

import (
	"bytes"
	"iter"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Bundlers name a chunk after a directory such as .pnpm, so some hidden files belong to a site.

var (
	pageNames patterns = strings.Fields(`*.html *.htm`)

	// The files that a page can load, by extension. JSON is missing, because a page about a tool may quote the name of its settings.
	codeExtensions  = strings.Fields(`.js .mjs .css`)
	mediaExtensions = strings.Fields(`.wasm .woff .woff2 .ttf .otf .eot .png .jpg .jpeg .gif .webp .avif .svg .ico`)

	// listingPattern matches the code that a page only shows.
	listingPattern = regexp.MustCompile(`(?is)<pre[\s>].*?</pre>|<code[\s>].*?</code>`)
)

// findHiddenFiles returns the hidden files that the pages load, directly or through scripts and styles, and the other hidden
// paths that they mention, each with their directories. It starts from the pages, because a script that none of them loads may be
// a tool that imports private settings.
func (s Selector) findHiddenFiles(top string, entries []Entry) (loaded, mentioned map[string]bool) {
	var queue []string
	for _, e := range entries {
		if e.Reason == "" && pageNames.match(e.Name) {
			queue = append(queue, e.Name)
		}
	}

	loaded, mentioned = map[string]bool{}, map[string]bool{}
	seen := map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		text, _ := s.Cache.Read(filepath.Join(s.Dir, queue[0]), maxSearchedBytes) // a missing file loads nothing
		dir := path.Dir(strings.TrimPrefix(queue[0], prefixOf(top)))
		if pageNames.match(queue[0]) {
			text = listingPattern.ReplaceAll(text, nil)
		}

		for reference, loads := range references(text) {
			for _, target := range targets(dir, reference) {
				name := path.Join(top, target[1:])
				if !loads {
					addWithParents(mentioned, name, top)
				}
				if !loads || seen[name] {
					continue
				}
				seen[name] = true

				if slices.Contains(codeExtensions, path.Ext(name)) {
					queue = append(queue, name)
				}

				switch {
				case !strings.Contains(target, "/."):
				case exists(s.Dir, name):
					addWithParents(loaded, name, top)
				default: // a template, such as /.icons/${name}.svg
					addWithParents(mentioned, name, top)
				}
			}
		}
	}
	return loaded, mentioned
}

// targets returns the paths in a site that a reference in dir may stand for.
func targets(dir, reference string) []string {
	// A script may compute its URLs from the top of the site.
	fromTop := path.Join("/", reference)
	paths := []string{path.Join("/", dir, reference), fromTop}

	// The route may strip a prefix.
	for i := 1; path.IsAbs(reference) && i < len(fromTop); i++ {
		if fromTop[i] == '/' && fromTop[i+1] != '.' {
			paths = append(paths, fromTop[i:])
		}
	}
	return paths
}

func addWithParents(set map[string]bool, name, top string) {
	for ; name != top && name != path.Dir(name); name = path.Dir(name) {
		set[name] = true
	}
}

// references yields the paths in the strings, attributes and url() values of a text: with true those of scripts, styles and
// media, and with false the other hidden ones.
func references(text []byte) iter.Seq2[string, bool] {
	const (
		openers = "\"'`(="
		closers = openers + ")<>?#\\ \t\r\n"
	)

	return func(yield func(string, bool) bool) {
		for start := 0; ; {
			skipped := bytes.IndexAny(text[start:], openers)
			if skipped < 0 {
				return
			}
			start += skipped + 1

			length := bytes.IndexAny(text[start:], closers)
			if length < 0 {
				return
			}

			word := string(text[start : start+length])
			if decoded, err := url.PathUnescape(word); err == nil {
				word = decoded
			}
			loads := isReference(text[:start], word)
			if (loads || isHiddenPath(word)) && !yield(word, loads) {
				return
			}
		}
	}
}

// isHiddenPath accepts .data/a and .data.json, but not .data, which is more often a CSS class.
func isHiddenPath(word string) bool {
	return strings.Contains("/"+word, "/.") && strings.ContainsAny(word[1:], "/.") && !strings.Contains(word, "//")
}

func isLoadable(name string) bool {
	extension := strings.ToLower(path.Ext(name))
	return slices.Contains(codeExtensions, extension) || slices.Contains(mediaExtensions, extension)
}

func isReference(before []byte, word string) bool {
	if !isLoadable(word) || strings.Contains(word, "//") {
		return false
	}

	// Elsewhere than in these places, a bare name such as .eslintrc.js is probably part of a sentence.
	isBare := word[0] == '.' && !strings.HasPrefix(word, "./") && !strings.HasPrefix(word, "../")
	return !isBare || slices.ContainsFunc([]string{"src=", "href=", "url("}, func(place string) bool {
		return bytes.HasSuffix(bytes.TrimRight(before, `"'`), []byte(place))
	})
}
