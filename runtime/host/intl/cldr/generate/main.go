// Command generate writes data.zip and LICENSE for package cldr into the current directory. It downloads the Unicode
// Consortium's JSON releases of CLDR with npm. The same releases always produce the same tables.
//
// After changing the CLDR versions or the list of languages, run `go generate ./runtime/host/intl/cldr`. Then record new
// reference results as described in runtime/host/intl/testdata/reference.mjs.
package main

import (
	"archive/zip"
	"bytes"
	"cmp"
	"compress/flate"
	"io"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

const cldrVersion = "48.2.0"

var npmPackages = []string{
	"cldr-core@" + cldrVersion, "cldr-bcp47@" + cldrVersion, "cldr-dates-full@" + cldrVersion, "cldr-numbers-full@" + cldrVersion,
	"cldr-misc-full@" + cldrVersion, "cldr-units-full@" + cldrVersion, "cldr-localenames-full@" + cldrVersion,
	"cldr-cal-buddhist-full@39.0.0", "cldr-cal-persian-full@46.1.0",
}

// includedLanguages are included with all their regional variants. Keep the list in docs/reference/intl.md in sync.
var includedLanguages = strings.Fields(`af ar bg bn ca cs cy da de el en es et eu fa fi fil fr ga gl he hi hr hu id is it ja ko
	lt lv ms mt nb nl nn no pl pt ro ru sk sl sr sv sw ta th tr uk ur vi zh`)

// incompleteLocalePattern matches the scripts for which CLDR has mostly placeholders. As in ICU, they fall back to
// their language.
var incompleteLocalePattern = regexp.MustCompile(`^(en-Dsrt|en-Shaw|ms-Arab|zh-Latn)`)

func isIncludedLocale(locale string) bool {
	language, _, _ := strings.Cut(locale, "-")
	return slices.Contains(includedLanguages, language) && !incompleteLocalePattern.MatchString(locale)
}

type table map[string]string

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	src, err := download(npmPackages)
	if err != nil {
		return err
	}
	shared := buildSupplementalTable(src)
	full := map[string]table{}
	for _, name := range src.read("availableLocales", "availableLocales/full") {
		if isIncludedLocale(name) {
			full[name] = buildLocaleTable(src, name)
		} else if !strings.Contains(name, "-") && name != "und" {
			shared["omitted/"+name] = "1"
		}
	}
	tables := map[string]table{"supplemental": shared}
	parents := src.readSupplemental("parentLocales", "parentLocales/parentLocale")
	for name, t := range full {
		shared["locale/"+name] = name
		if parent := cmp.Or(parents[name], dropLastSubtag(name)); full[parent] != nil {
			t = diffFromParent(t, full[parent])
			t["parent"] = parent
		}
		tables[name] = t
	}
	addLocaleAliases(shared, src)
	if src.err != nil {
		return src.err
	}
	if err := os.WriteFile("LICENSE", src.files["LICENSE"], 0o644); err != nil {
		return err
	}
	return writeArchive("data.zip", tables)
}

func dropLastSubtag(tag string) string { return tag[:max(0, strings.LastIndex(tag, "-"))] }

// addLocaleAliases adds the tags that have no data of their own: default regions such as de-DE, and tags that leave
// out the script, such as zh-TW.
func addLocaleAliases(shared table, src *cldrSource) {
	for _, name := range slices.Sorted(maps.Values(src.read("defaultContent", "defaultContent"))) {
		if isIncludedLocale(name) && shared["locale/"+name] == "" {
			shared["locale/"+name] = shared["locale/"+dropLastSubtag(name)]
		}
	}
	for key, target := range maps.Clone(shared) {
		name, ok := strings.CutPrefix(key, "locale/")
		if sub := strings.Split(name, "-"); ok && len(sub) == 3 && len(sub[1]) == 4 {
			short := sub[0] + "-" + sub[2]
			if strings.Contains(cmp.Or(shared["likely/"+short], shared["likely/"+sub[0]]), sub[1]) {
				shared["locale/"+short] = target
			}
		}
	}
}

func diffFromParent(child, parent table) table {
	out := table{}
	for _, t := range []table{child, parent} {
		for key := range t {
			if child[key] != parent[key] {
				out[key] = child[key]
			}
		}
	}
	return out
}

func writeArchive(file string, tables map[string]table) error {
	var buf bytes.Buffer
	archive := zip.NewWriter(&buf)
	archive.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, flate.BestCompression)
	})
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		var lines []string
		for key, value := range tables[name] {
			lines = append(lines, key+"\t"+value)
		}
		slices.Sort(lines)
		w, err := archive.Create(name)
		if err != nil {
			return err
		}
		if _, err := io.WriteString(w, strings.Join(lines, "\n")); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return os.WriteFile(file, buf.Bytes(), 0o644)
}
