package intl

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// languageTag is a Unicode BCP 47 locale identifier. Package golang.org/x/text/language is not used to parse it, because
// ECMA-402 accepts every well-formed tag, whereas that package accepts only registered subtags.
type languageTag struct {
	language, script, region string
	variants                 []string
	keywords                 map[string]string // the -u- extension; its attributes have the key ""
	extensions               []string          // all other extensions, each with its singleton
	privateUse               string
}

const (
	languageSyntax = `[a-z]{2,3}|[a-z]{5,8}`
	scriptSyntax   = `[a-z]{4}`
	regionSyntax   = `[a-z]{2}|\d{3}`
	variantSyntax  = `(?:[a-z\d]{5,8}|\d[a-z\d]{3})`
)

var (
	tagPattern = lazyFullMatchRegexp(`(` + languageSyntax + `)(?:-(` + scriptSyntax + `))?(?:-(` + regionSyntax + `))?((?:-` + variantSyntax + `)*)` +
		`((?:-[a-wyz\d](?:-[a-z\d]{2,8})+)*)(?:-(x(?:-[a-z\d]{1,8})+))?`)
	languagePattern = lazyFullMatchRegexp(languageSyntax)
	scriptPattern   = lazyFullMatchRegexp(scriptSyntax)
	regionPattern   = lazyFullMatchRegexp(regionSyntax)
	variantsPattern = lazyFullMatchRegexp(variantSyntax + `(?:-` + variantSyntax + `)*`)
	keywordPattern  = lazyFullMatchRegexp(`[a-z\d]{3,8}(?:-[a-z\d]{3,8})*`)
	currencyPattern = lazyFullMatchRegexp(`[a-z]{3}`)
)

// lazyFullMatchRegexp compiles an expression that must match a whole lower-case string. It does so on first use, which
// keeps the start of the command fast.
func lazyFullMatchRegexp(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:` + expr + `)$`) })
}

// parseTag validates and canonicalizes a language tag.
func parseTag(text string) (languageTag, error) {
	invalid := func() (languageTag, error) { return languageTag{}, rangeError("Invalid language tag: %.80s", text) }
	if len(text) > maxLanguageTagBytes {
		return invalid()
	}
	m := tagPattern().FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return invalid()
	}
	t := languageTag{
		language:   m[1],
		script:     titleCase(m[2]),
		region:     strings.ToUpper(m[3]),
		keywords:   map[string]string{},
		privateUse: m[6],
	}
	t.variants = strings.Split(m[4], "-")[1:]
	slices.Sort(t.variants)
	if len(slices.Compact(t.variants)) != len(t.variants) {
		return invalid()
	}
	var seen string
	for _, extension := range groupSubtags(m[5], 1) {
		if strings.Contains(seen, extension[:1]) {
			return invalid()
		}
		seen += extension[:1]
		if extension[0] != 'u' {
			t.extensions = append(t.extensions, extension)
			continue
		}
		for _, keyword := range slices.Backward(groupSubtags(extension[1:], 2)) { // The first occurrence of a key wins.
			key, value, _ := strings.Cut(keyword, "-")
			if len(key) != 2 {
				key, value = "", keyword
			}
			t.keywords[key] = cmp.Or(value, "true")
		}
	}
	t.replaceAliases()
	return t, nil
}

// groupSubtags splits "-a-bb-c-dd" into groups, starting a new group at each subtag of the given length.
func groupSubtags(subtags string, length int) (groups []string) {
	for _, subtag := range strings.Split(subtags, "-")[1:] {
		if len(subtag) == length || groups == nil {
			groups = append(groups, subtag)
		} else {
			groups[len(groups)-1] += "-" + subtag
		}
	}
	return groups
}

// replaceAliases replaces deprecated subtags, such as "iw" for Hebrew.
func (t *languageTag) replaceAliases() {
	data := cldr.Supplemental()
	if alias := data.Get("alias/language", t.language); alias != "" {
		if replacement, err := parseTag(alias); err == nil {
			t.language, t.script, t.region = replacement.language, cmp.Or(t.script, replacement.script), cmp.Or(t.region, replacement.region)
		}
	}
	t.script = cmp.Or(data.Get("alias/script", t.script), t.script)
	if successors := strings.Fields(data.Get("alias/territory", t.region)); len(successors) > 0 {
		likely := languageTag{language: t.language, script: t.script}.maximize().region
		t.region = successors[max(0, slices.Index(successors, likely))]
	}
	for i, variant := range t.variants {
		t.variants[i] = cmp.Or(data.Get("alias/variant", variant), variant)
	}
}

// baseName returns the tag without its extensions.
func (t languageTag) baseName() string {
	return joinSubtags(t.language, t.script, t.region, strings.Join(t.variants, "-"))
}

func (t languageTag) String() string {
	extensions := slices.Clone(t.extensions)
	if len(t.keywords) > 0 {
		unicode := "u"
		for _, key := range slices.Sorted(maps.Keys(t.keywords)) {
			unicode = strings.TrimSuffix(joinSubtags(unicode, key, t.keywords[key]), "-true")
		}
		extensions = append(extensions, unicode)
	}
	slices.Sort(extensions)
	return joinSubtags(t.baseName(), strings.Join(extensions, "-"), t.privateUse)
}

// maximize adds the most likely script and region: zh-TW becomes zh-Hant-TW.
func (t languageTag) maximize() languageTag {
	for _, key := range []string{joinSubtags(t.language, t.script, t.region), t.language + "-" + t.script, t.language + "-" + t.region, t.language} {
		if likely := strings.Split(cldr.Supplemental().Get("likely", key), "-"); len(likely) == 3 {
			t.language, t.script, t.region = likely[0], cmp.Or(t.script, likely[1]), cmp.Or(t.region, likely[2])
			break
		}
	}
	return t
}

// minimize removes the subtags that maximize would add.
func (t languageTag) minimize() languageTag {
	full := t.maximize()
	for _, kept := range [][2]string{{}, {"", full.region}, {full.script, ""}} {
		t.language, t.script, t.region = full.language, kept[0], kept[1]
		if t.maximize().baseName() == full.baseName() {
			return t
		}
	}
	return full
}

// longestAvailablePrefix returns the longest prefix of the tag that is available, or "" if none is.
func (t languageTag) longestAvailablePrefix(available func(string) bool) string {
	name := t.baseName()
	for name != "" && !available(name) {
		name = name[:max(0, strings.LastIndexByte(name, '-'))]
	}
	return name
}

func joinSubtags(subtags ...string) string {
	return strings.Join(slices.DeleteFunc(subtags, func(s string) bool { return s == "" }), "-")
}

func titleCase(ascii string) string {
	n := min(1, len(ascii))
	return strings.ToUpper(ascii[:n]) + strings.ToLower(ascii[n:])
}
