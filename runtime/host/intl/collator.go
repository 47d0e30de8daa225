package intl

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// collator implements Intl.Collator with sort keys, so that sorting n strings takes n host calls instead of one for
// each comparison. Package collate provides the weights. It has no case ordering or script ordering, and its numeric
// and punctuation modes differ from ICU's, so those four are implemented here.
type collator struct {
	keyGenerators           sync.Pool // of *sortKeyGenerator, which is not safe for concurrent use
	sensitivity             string
	numeric                 bool
	upperFirst              bool
	ignorePunctuation       bool
	latinAPrimaryWeight     int    // the primary weight of "a"
	nativeScriptWeightRange [2]int // the range of primary weights that sorts before Latin
}

type sortKeyGenerator struct {
	*collate.Collator
	buffer collate.Buffer
}

// maxPrimaryWeight is above all primary weights, which have up to 23 bits.
const maxPrimaryWeight = 1 << 23

var caseFirstValues = []string{"upper", "lower", "false"}

// collations lists the supported alternative sort orders by language.
var collations = map[string][]string{"de": {"phonebk"}, "zh": {"pinyin", "stroke"}}

// unsupportedCollations lists, by language, the sort orders that CLDR has and package collate lacks. The key "" stands
// for every language.
var unsupportedCollations = map[string][]string{
	"": {"emoji", "eor"}, "ar": {"compat"}, "bn": {"trad"}, "es": {"trad"}, "fi": {"trad"}, "sv": {"trad"}, "vi": {"trad"},
	"ja": {"unihan"}, "ko": {"searchjl", "unihan"}, "zh": {"unihan", "zhuyin"},
}

// nativeScriptBounds has, for each script that its languages sort before Latin, two characters that enclose its letters
// in the default order. Han characters come last and need no upper bound.
var nativeScriptBounds = map[string][2]string{
	"Grek": {"α", "ⲁ"}, "Cyrl": {"а", "ⰰ"}, "Hebr": {"א", "𐤀"}, "Arab": {"ࠀ", "ܐ"}, "Deva": {"ॐ", "অ"}, "Beng": {"অ", "ੴ"},
	"Taml": {"ௐ", "అ"}, "Thai": {"ก", "ກ"}, "Kore": {"ᄀ", "あ"}, "Hans": {"ㄅ", ""}, "Hant": {"ㄅ", ""},
}

func newCollator(l *locale, o *optionReader) *collator {
	lang := l.tag.language
	usage := o.resolveEnumOption("usage", "sort", "sort", "search")
	missing := slices.Concat(unsupportedCollations[""], unsupportedCollations[lang])
	order := l.resolveKeyword("co", o.patternOption("collation", keywordPattern), slices.Concat(collations[lang], missing)...)
	if slices.Contains(missing, order) {
		o.recordError(rangeError("Intl.Collator: the collation %q is not supported", order))
	}
	caseFirst := l.resolveKeyword("kf", o.enumOption("caseFirst", "", caseFirstValues...), caseFirstValues...)
	if lang == "da" || lang == "mt" {
		caseFirst = cmp.Or(caseFirst, "upper")
	}
	c := &collator{
		sensitivity:       o.resolveEnumOption("sensitivity", "variant", "base", "accent", "case", "variant"),
		numeric:           l.resolveKeyword("kn", o.values["numeric"], "true", "false") == "true",
		upperFirst:        caseFirst == "upper",
		ignorePunctuation: o.enumOption("ignorePunctuation", strconv.FormatBool(lang == "th"), "true", "false") == "true",
	}
	o.addResolved("ignorePunctuation", c.ignorePunctuation)
	o.addResolved("collation", cmp.Or(order, "default"))
	o.addResolved("numeric", c.numeric)
	o.addResolved("caseFirst", cmp.Or(caseFirst, "false"))

	table := language.Make(collationTable(l, usage, order))
	c.keyGenerators.New = func() any { return &sortKeyGenerator{Collator: collate.New(table)} }
	if bounds, ok := nativeScriptBounds[l.maximizedTag.script]; ok {
		w := c.keyGenerators.Get().(*sortKeyGenerator)
		weight := func(letter string) int {
			primary, _ := nextPrimaryWeight(w.KeyFromString(&w.buffer, letter))
			return primary
		}
		c.latinAPrimaryWeight, c.nativeScriptWeightRange = weight("a"), [2]int{weight(bounds[0]), cmp.Or(weight(bounds[1]), maxPrimaryWeight)}
	}
	return c
}

// collationTable returns the tag under which package collate has the weights for a locale.
func collationTable(l *locale, usage, order string) string {
	switch lang := l.tag.language; {
	case order != "":
		return lang + "-u-co-" + order
	case lang == "de" && usage == "search": // "ä" matches "ae".
		return "de-u-co-phonebk"
	case lang == "fr" && l.tag.region == "CA": // Accents are compared from the end of the word.
		return "fr-CA-u-kb-true"
	case lang == "no", lang == "nb": // Package collate finds the Norwegian order only under this tag.
		return "nn"
	case lang == "gl":
		return "es"
	case lang == "sr" && l.maximizedTag.script == "Latn":
		return "hr"
	case l.maximizedTag.script == "Hant":
		return "zh-Hant"
	default:
		return lang
	}
}

// sortKey(spec, text) returns a string that JavaScript's < operator puts in the collator's order.
func sortKey(col *collator, c *hostcall.Call) (any, error) {
	text, err := textArgument(c, 1, 64)
	return hex.EncodeToString(col.buildSortKey(text)), err
}

// buildSortKey concatenates the weights of the levels that matter: base letters, accents, case and other variants.
func (c *collator) buildSortKey(text string) (key []byte) {
	text = norm.NFC.String(text)
	if c.numeric {
		text = prefixNumberLengths(text)
	}
	if c.ignorePunctuation {
		text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return unicode.IsPunct(r) || unicode.IsSpace(r) }), "")
	}
	w := c.keyGenerators.Get().(*sortKeyGenerator)
	if len(text) < 1024 { // Do not keep buffers that have grown large.
		defer c.keyGenerators.Put(w)
	}
	w.buffer.Reset()
	primary, rest := nextPrimaryWeight(w.KeyFromString(&w.buffer, text))
	for ; primary != 0; primary, rest = nextPrimaryWeight(rest) {
		if primary >= c.latinAPrimaryWeight && (primary < c.nativeScriptWeightRange[0] || primary >= c.nativeScriptWeightRange[1]) {
			primary += maxPrimaryWeight
		}
		key = append(key, byte(primary>>16), byte(primary>>8), byte(primary))
	}
	key = append(key, 0, 0, 0)
	tertiaries := bytes.LastIndexByte(rest, 0) + 1 // The last level has no zero bytes.
	if c.sensitivity == "accent" || c.sensitivity == "variant" {
		key = append(key, rest[:tertiaries]...)
	}
	if c.sensitivity == "case" || (c.sensitivity == "variant" && c.upperFirst) {
		key = c.appendCaseLevel(key, text)
	}
	if c.sensitivity == "variant" {
		key = append(key, rest[tertiaries:]...)
	}
	return key
}

// nextPrimaryWeight decodes the first weight of a key from package collate. Zero ends the primary level.
func nextPrimaryWeight(key []byte) (weight int, rest []byte) {
	if key[0] < 0x80 {
		return int(key[0])<<8 | int(key[1]), key[2:]
	}
	return int(key[0]&0x7f)<<16 | int(key[1])<<8 | int(key[2]), key[3:]
}

// appendCaseLevel appends one weight for the case of each letter. Trailing lower-case letters are written as a single
// weight, so that "ß" equals "ss".
func (c *collator) appendCaseLevel(key []byte, text string) []byte {
	lower, upper, end := byte(2), byte(3), byte(1)
	if c.upperFirst {
		upper, end = end, upper
	}
	for _, r := range strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsUpper(r) }) {
		if unicode.IsUpper(r) {
			key = append(key, upper)
		} else if unicode.IsLetter(r) {
			key = append(key, lower)
		}
	}
	return append(key, end)
}

// prefixNumberLengths rewrites each run of digits so that its text order is its numeric order. It removes leading
// zeros, and prepends the number of digits, which in turn follows its own length: "0042" becomes "1", "2", "42".
func prefixNumberLengths(text string) string {
	var b strings.Builder
	for {
		start := strings.IndexFunc(text, unicode.IsDigit)
		if start < 0 {
			return b.String() + text
		}
		rest := strings.TrimLeftFunc(text[start:], unicode.IsDigit)
		digits := strings.TrimLeft(strings.Map(asciiDigit, text[start:len(text)-len(rest)]), "0")
		length := strconv.Itoa(len(digits))
		b.WriteString(text[:start] + strconv.Itoa(len(length)) + length + digits)
		text = rest
	}
}

// asciiDigit converts a digit of any script. Unicode encodes each set of digits contiguously from zero.
func asciiDigit(r rune) rune {
	first := r
	for unicode.IsDigit(first - 1) {
		first--
	}
	return '0' + (r-first)%10
}
