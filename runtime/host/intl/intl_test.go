package intl

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// guest calls operations as an engine does. It has no memory beyond a session's free allowance.
type guest struct{ fuel int }

// call returns a string, a decoded JSON value or a *hostcall.Error.
func (g *guest) call(op string, args ...any) any {
	const tagBool, tagNumber, tagString, tagError = 1, 2, 3, 6
	var frame []byte
	add := func(tag int, payload ...byte) {
		frame = append(binary.LittleEndian.AppendUint32(frame, uint32(len(payload)<<3|tag)), payload...)
	}
	for _, arg := range append([]any{"intl." + op}, args...) {
		switch arg := arg.(type) {
		case bool:
			add(tagBool, map[bool]byte{true: 1}[arg])
		case float64:
			add(tagNumber, binary.LittleEndian.AppendUint64(nil, math.Float64bits(arg))...)
		case string:
			add(tagString, []byte(arg)...)
		}
	}
	host := hostcall.Host{Charge: func(fuel int) { g.fuel += fuel }, ReserveMemory: func(int64) bool { return false }}
	reply := hostcall.NewSession(host, Ops).Call(frame)
	var result any
	switch reply[0] & 7 {
	case tagString:
		return string(reply[4:])
	case tagError:
		result = &hostcall.Error{}
	}
	if err := json.Unmarshal(reply[4:], &result); err != nil {
		panic(err)
	}
	return result
}

func call(op string, args ...any) any { return new(guest).call(op, args...) }

// spec returns a specification. The options have the form "name=value name=value".
func spec(service, locale, options string) string {
	s := formatterSpec{Service: service, Locales: strings.Fields(locale), Options: map[string]string{}}
	for option := range strings.FieldsSeq(options) {
		name, value, _ := strings.Cut(option, "=")
		s.Options[name] = value
	}
	return toJSON(s)
}

func toJSON(v any) string {
	b, _ := json.Marshal(v)
	return string(b)
}

func TestNormalizationKeepsLongRunsOfMarksWhole(t *testing.T) {
	const below, above = "\u0323", "\u0301"
	text := "ﬁ\u034fé" + strings.Repeat(above+below, 40) + "한"
	marks := strings.Repeat(below, 39) + strings.Repeat(above, 41)
	for form, want := range map[string]string{
		"NFC":  "ﬁ\u034f\u1eb9" + marks + "한",
		"NFKC": "fi\u034f\u1eb9" + marks + "한",
		"NFD":  "ﬁ\u034fe" + below + marks + "\u1112\u1161\u11ab",
		"NFKD": "fi\u034fe" + below + marks + "\u1112\u1161\u11ab",
	} {
		if got := call("normalize", form, text); got != want {
			t.Errorf("%s: got %+q, want %+q", form, got, want)
		}
	}
}

func TestUnsupportedOptionsAndLargeInputsAreRejected(t *testing.T) {
	number, collator := spec("NumberFormat", "en", ""), spec("Collator", "en", "")
	for want, got := range map[string]any{
		`calendar "japanese" is not supported`: call("resolve", spec("DateTimeFormat", "ja-u-ca-japanese", "")),
		`calendar "persian" is not supported`:  call("resolve", spec("DateTimeFormat", "en", "calendar=persian")),
		`collation "trad" is not supported`:    call("resolve", spec("Collator", "es", "collation=trad")),
		`notation "compact" is not supported`:  call("resolve", spec("PluralRules", "fr", "notation=compact")),
		"Invalid time zone":                    call("resolve", spec("DateTimeFormat", "en", "timeZone=posixrules")),
		"limit of 8 KiB":                       call("resolve", spec("Collator", strings.Repeat("en ", 3000), "")),
		"more than 2000 digits":                call("number", number, false, "1e999999999999999999999"),
		"limit of 4 MiB":                       call("normalize", "NFC", strings.Repeat("a", maxTextBytes+1)),
		"raise limits.memory":                  call("sortKey", collator, strings.Repeat("a", 1<<20)),
		"incompatible receiver":                call("sortKey", number, "a"),
	} {
		if err, ok := got.(*hostcall.Error); !ok || !strings.Contains(err.Message, want) {
			t.Errorf("got %.200v, want an error with %q", got, want)
		}
	}
}

func TestFuelCostGrowsWithInputSize(t *testing.T) {
	text := strings.Repeat("é ", 5000)
	for op, args := range map[string][]any{
		"normalize":  {"NFD", text},
		"changeCase": {spec("", "tr", ""), true, text},
		"sortKey":    {spec("Collator", "en", ""), text},
		"segment":    {spec("Segmenter", "en", ""), text},
		"list":       {spec("ListFormat", "en", ""), false, toJSON([]string{text})},
	} {
		var g guest
		if err, failed := g.call(op, args...).(error); failed || g.fuel < fuelPerTextByte*len(text) {
			t.Errorf("%s: charged %d fuel for %d bytes, error %v", op, g.fuel, len(text), err)
		}
	}
}

// The expected values are those of Node.js 26.
func TestTextAndLanguageTagOperationsMatchNodeJS(t *testing.T) {
	property := func(result any, name string) any { return result.(map[string]any)[name] }
	for want, got := range map[string]any{
		`"Cre\u0300me"`:                        call("normalize", "NFD", "Crème"),
		`"fi2"`:                                call("normalize", "NFKC", "ﬁ²"),
		`"ıi"`:                                 call("changeCase", spec("", "tr-TR", ""), false, "Iİ"),
		`"ΟΔΟΣ"`:                               call("changeCase", spec("", "el", ""), true, "οδός"),
		`[2,6,10]`:                             property(call("segment", spec("Segmenter", "", ""), "e\u0301🇩🇪👍🏽"), "ends"),
		`[true,false,true,false]`:              property(call("segment", spec("Segmenter", "", "granularity=word"), "it's 3.5!"), "wordLike"),
		`["he-IL","sr-Latn","de-u-co-eor-kn"]`: call("canonicalize", spec("", "IW-il he-IL sh de-u-kn-true-co-eor", "")),
		`["de-XX"]`:                            call("supportedLocales", spec("Collator", "xx de-XX", "")),
		`"zh-Hant-TW"`:                         property(call("locale", spec("", "zh-TW", "")), "maximal"),
		`"zh-TW-u-hc-h23"`:                     property(call("locale", spec("", "zh-Hant", "hourCycle=h23")), "minimal"),
	} {
		var value any
		if err := json.Unmarshal([]byte(want), &value); err != nil || !reflect.DeepEqual(got, value) {
			t.Errorf("got %s, want %s", toJSON(got), want)
		}
	}
}

func TestUnsupportedLanguageIsReportedAndNextRequestedLocaleIsUsed(t *testing.T) {
	got := toJSON(call("resolve", spec("ListFormat", "xx kk-KZ ru", "")))
	if !strings.Contains(got, `["locale","ru"]`) || !strings.Contains(got, `"skipped":"kk"`) {
		t.Errorf("got %s, want the locale ru and a report of kk", got)
	}
}

// TestEveryLocaleHasDataAndIsDocumented checks that each locale has the data for the basic formats, and that its
// language is documented.
func TestEveryLocaleHasDataAndIsDocumented(t *testing.T) {
	var languages, documented []string
	for _, name := range cldr.Supplemental().Children("locale") {
		if !strings.Contains(name, "-") {
			languages = append(languages, name)
		}
		for _, result := range []any{
			call("date", spec("DateTimeFormat", name, "dateStyle=full timeStyle=full"), true, 0.0),
			call("number", spec("NumberFormat", name, "style=unit unit=byte-per-day notation=compact"), true, "-1234567"),
			call("relativeTime", spec("RelativeTimeFormat", name, ""), true, "5", "day"),
			call("list", spec("ListFormat", name, ""), true, `["a","b","c"]`),
		} {
			if list, _ := result.([]any); len(list) < 2 || strings.Contains(toJSON(list), `""`) {
				t.Errorf("%s: incomplete result %v", name, result)
			}
		}
	}
	doc, err := os.ReadFile("../../../docs/reference/intl.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(" \\(`([a-z]{2,3})`\\)").FindAllSubmatch(doc, -1) {
		documented = append(documented, string(m[1]))
	}
	if slices.Sort(documented); !slices.Equal(documented, languages) {
		t.Errorf("docs/reference/intl.md lists %v, want %v", documented, languages)
	}
}

// FuzzOperations checks that no input panics, and that invalid input gives one of the errors that guests expect.
func FuzzOperations(f *testing.F) {
	f.Add("de-u-co-phonebk-kn", "style=currency currency=EUR notation=compact", "-1234.5e3", 1e12)
	f.Add("fa-u-nu-latn", "era=long hour=2-digit timeZoneName=longGeneric timeZone=Asia/Tehran", "Ä\u0301 v10", -8e15)
	f.Add("zh-Hant-x-a", "type=language granularity=word style=short", "sr-Latn-RS-1996", 0.0)
	f.Add("es", "style=unit unit=mile-per-hour roundingIncrement=25 dateStyle=full", "999.99", 5e7)
	f.Fuzz(func(t *testing.T, locale, options, text string, time float64) {
		of := func(service string) string { return spec(service, locale, options) }
		for _, result := range []any{
			call("locale", of("Locale")), call("changeCase", of("Locale"), true, text), call("normalize", "NFKC", text),
			call("date", of("DateTimeFormat"), true, time, 0.0), call("number", of("NumberFormat"), true, text, "5"),
			call("plural", of("PluralRules"), text), call("relativeTime", of("RelativeTimeFormat"), true, text, "day"),
			call("list", of("ListFormat"), true, toJSON(strings.Fields(text))), call("displayName", of("DisplayNames"), text),
			call("sortKey", of("Collator"), text), call("segment", of("Segmenter"), text),
		} {
			if err, ok := result.(*hostcall.Error); ok && err.Code == hostcall.CodeFailed {
				t.Errorf("unclassified error: %v", err)
			}
		}
	})
}

// BenchmarkOperations reports fuel beside time. The two should be of the same order.
func BenchmarkOperations(b *testing.B) {
	date, text := spec("DateTimeFormat", "de", "month=long day=numeric hour=numeric timeZone=Europe/Berlin timeZoneName=short"), strings.Repeat("Crème 12 ", 1000)
	for name, args := range map[string][]any{
		"resolve":    {date},
		"date":       {date, false, 1e12},
		"date/range": {date, false, 1e12, 1e12 + 1e7},
		"number":     {spec("NumberFormat", "de", "style=currency currency=EUR"), false, "1234.567"},
		"sortKey":    {spec("Collator", "de", "numeric=true"), text},
		"normalize":  {"NFD", text},
	} {
		b.Run(name, func(b *testing.B) {
			var g guest
			for b.Loop() {
				if name == "resolve" {
					formatterCache.Purge()
				}
				g.call(strings.TrimSuffix(name, "/range"), args...)
			}
			b.ReportMetric(float64(g.fuel)/float64(b.N), "fuel/op")
		})
	}
}
