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

	"github.com/perigee-edge/perigee/internal/hostcall"
)

// collator implements Intl.Collator with sort keys, so that sorting n strings takes n host calls instead of one for
// each comparison. Package collate provides the weights. It has no case ordering or script ordering, and its numeric
// and punctuation modes differ from ICU's, so those four are implemented here.
type collator struct {
	weighers          sync.Pool // of *weigher, which is not safe for concurrent use
	sensitivity       string
	numeric           bool
	upperFirst        bool
	ignorePunctuation bool
	latin             int    // the primary weight of "a"
	native            [2]int // the range of primary weights that sorts before Latin
}

type weigher struct {
	*collate.Collator
	buffer collate.Buffer
}

// maxPrimary is above all primary weights, which have up to 23 bits.
const maxPrimary = 1 << 23

var caseOrders = []string{"upper", "lower", "false"}

// collations lists the supported alternative sort orders by language.
var collations = map[string][]string{"de": {"phonebk"}, "zh": {"pinyin", "stroke"}}

// missingCollations lists those that CLDR has and package collate lacks. The key "" stands for every language.
var missingCollations = map[string][]string{
	"": {"emoji", "eor"}, "ar": {"compat"}, "bn": {"trad"}, "es": {"trad"}, "fi": {"trad"}, "sv": {"trad"}, "vi": {"trad"},
	"ja": {"unihan"}, "ko": {"searchjl", "unihan"}, "zh": {"unihan", "zhuyin"},
}

// nativeScripts has, for each script that its languages sort before Latin, two characters that enclose its letters
// in the default order. Han characters come last and need no upper bound.
var nativeScripts = map[string][2]string{
	"Grek": {"α", "ⲁ"}, "Cyrl": {"а", "ⰰ"}, "Hebr": {"א", "𐤀"}, "Arab": {"ࠀ", "ܐ"}, "Deva": {"ॐ", "অ"}, "Beng": {"অ", "ੴ"},
	"Taml": {"ௐ", "అ"}, "Thai": {"ก", "ກ"}, "Kore": {"ᄀ", "あ"}, "Hans": {"ㄅ", ""}, "Hant": {"ㄅ", ""},
}

func newCollator(l *locale, o *options) *collator {
	lang := l.tag.language
	usage := o.reportOneOf("usage", "sort", "sort", "search")
	missing := slices.Concat(missingCollations[""], missingCollations[lang])
	order := l.keyword("co", o.matching("collation", keywordPattern), slices.Concat(collations[lang], missing)...)
	if slices.Contains(missing, order) {
		o.fail(rangeError("Intl.Collator: the collation %q is not supported", order))
	}
	caseFirst := l.keyword("kf", o.oneOf("caseFirst", "", caseOrders...), caseOrders...)
	if lang == "da" || lang == "mt" {
		caseFirst = cmp.Or(caseFirst, "upper")
	}
	c := &collator{
		sensitivity:       o.reportOneOf("sensitivity", "variant", "base", "accent", "case", "variant"),
		numeric:           l.keyword("kn", o.values["numeric"], "true", "false") == "true",
		upperFirst:        caseFirst == "upper",
		ignorePunctuation: o.oneOf("ignorePunctuation", strconv.FormatBool(lang == "th"), "true", "false") == "true",
	}
	o.report("ignorePunctuation", c.ignorePunctuation)
	o.report("collation", cmp.Or(order, "default"))
	o.report("numeric", c.numeric)
	o.report("caseFirst", cmp.Or(caseFirst, "false"))

	table := language.Make(collationTable(l, usage, order))
	c.weighers.New = func() any { return &weigher{Collator: collate.New(table)} }
	if bounds, ok := nativeScripts[l.likely.script]; ok {
		w := c.weighers.Get().(*weigher)
		weight := func(letter string) int {
			primary, _ := nextPrimary(w.KeyFromString(&w.buffer, letter))
			return primary
		}
		c.latin, c.native = weight("a"), [2]int{weight(bounds[0]), cmp.Or(weight(bounds[1]), maxPrimary)}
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
	case lang == "sr" && l.likely.script == "Latn":
		return "hr"
	case l.likely.script == "Hant":
		return "zh-Hant"
	default:
		return lang
	}
}

// sortKey(spec, text) returns a string that JavaScript's < operator puts in the collator's order.
func sortKey(col *collator, c *hostcall.Call) (any, error) {
	text, err := textArgument(c, 1, 64)
	return hex.EncodeToString(col.key(text)), err
}

// key concatenates the weights of the levels that matter: base letters, accents, case and other variants.
func (c *collator) key(text string) (key []byte) {
	text = norm.NFC.String(text)
	if c.numeric {
		text = prefixNumberLengths(text)
	}
	if c.ignorePunctuation {
		text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return unicode.IsPunct(r) || unicode.IsSpace(r) }), "")
	}
	w := c.weighers.Get().(*weigher)
	if len(text) < 1024 { // Do not keep buffers that have grown large.
		defer c.weighers.Put(w)
	}
	w.buffer.Reset()
	primary, rest := nextPrimary(w.KeyFromString(&w.buffer, text))
	for ; primary != 0; primary, rest = nextPrimary(rest) {
		if primary >= c.latin && (primary < c.native[0] || primary >= c.native[1]) {
			primary += maxPrimary
		}
		key = append(key, byte(primary>>16), byte(primary>>8), byte(primary))
	}
	key = append(key, 0, 0, 0)
	tertiaries := bytes.LastIndexByte(rest, 0) + 1 // The last level has no zero bytes.
	if c.sensitivity == "accent" || c.sensitivity == "variant" {
		key = append(key, rest[:tertiaries]...)
	}
	if c.sensitivity == "case" || c.sensitivity == "variant" && c.upperFirst {
		key = c.appendCaseLevel(key, text)
	}
	if c.sensitivity == "variant" {
		key = append(key, rest[tertiaries:]...)
	}
	return key
}

// nextPrimary decodes the first weight of a key from package collate. Zero ends the primary level.
func nextPrimary(key []byte) (weight int, rest []byte) {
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
