package intl

import (
	"unicode"
	"unicode/utf16"

	"github.com/clipperhouse/uax29/v2/graphemes"
	"github.com/clipperhouse/uax29/v2/sentences"
	"github.com/clipperhouse/uax29/v2/words"
	"golang.org/x/text/cases"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// normalizeString(form, text) implements String.prototype.normalize.
func normalizeString(c *hostcall.Call) (any, error) {
	form, ok := map[string]norm.Form{"NFC": norm.NFC, "NFD": norm.NFD, "NFKC": norm.NFKC, "NFKD": norm.NFKD}[c.String(0)]
	if !ok {
		return nil, rangeError("The normalization form should be one of NFC, NFD, NFKC, NFKD.")
	}
	growth := 3 // the largest factor by which normalization lengthens UTF-8
	if form == norm.NFKC || form == norm.NFKD {
		growth = 11
	}
	text, err := textArgument(c, 1, 1+growth)
	if normalized, ok := normalizeStreamSafe(form, text); ok {
		return normalized, err
	}

	c.Charge(fuelPerTextByte * len(text))
	return normalizeLongRuns(form, text), err
}

// changeCase(spec, toUpper, text) implements toLocaleUpperCase and toLocaleLowerCase.
func changeCase(c *hostcall.Call) (any, error) {
	_, tags, err := readSpecification(c)
	if err != nil {
		return nil, err
	}
	rules := language.Und
	if len(tags) > 0 {
		rules = language.Make(tags[0].language)
	}
	text, err := textArgument(c, 2, 4)
	if c.Bool(1) {
		return cases.Upper(rules).String(text), err
	}
	return cases.Lower(rules).String(text), err
}

// segmenterGranularity implements Intl.Segmenter with the default rules of UAX #29.
type segmenterGranularity string

// segmentation lists the boundaries of a text's graphemes, words or sentences.
type segmentation struct {
	SegmentEnds []int  `json:"ends"` // in UTF-16 code units
	WordLike    []bool `json:"wordLike,omitempty"`
	// NeedsDictionary is set if words were requested in a script that is written without spaces.
	NeedsDictionary bool `json:"needsDictionary"`
}

// segmentText(spec, text) splits a text into graphemes, words or sentences.
func segmentText(g segmenterGranularity, c *hostcall.Call) (any, error) {
	text, err := textArgument(c, 1, 32)
	if err != nil {
		return nil, err
	}
	var segments interface {
		Next() bool
		Value() string
	}
	switch g {
	case "word":
		segments = words.FromString(text)
	case "sentence":
		segments = sentences.FromString(text)
	default:
		segments = graphemes.FromString(text)
	}
	out, end := segmentation{SegmentEnds: []int{}}, 0
	for segments.Next() {
		c.Charge(fuelPerTextByte)
		wordLike := false
		for _, r := range segments.Value() {
			end += utf16.RuneLen(r)
			if g == "word" && (unicode.IsLetter(r) || unicode.IsDigit(r)) {
				wordLike = true
				out.NeedsDictionary = out.NeedsDictionary || unicode.In(r, unspacedScripts...)
			}
		}
		out.SegmentEnds = append(out.SegmentEnds, end)
		if g == "word" {
			out.WordLike = append(out.WordLike, wordLike)
		}
	}
	return out, nil
}

var unspacedScripts = []*unicode.RangeTable{unicode.Han, unicode.Hiragana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar}
