package main

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// unitNamesPattern matches the units of measurement that ECMA-402 allows.
const unitNamesPattern = "acre|bit|byte|celsius|centimeter|day|degree|fahrenheit|fluid-ounce|foot|gallon|gigabit|gigabyte|gram|" +
	"hectare|hour|inch|kilobit|kilobyte|kilogram|kilometer|liter|megabit|megabyte|meter|microsecond|mile|" +
	"mile-scandinavian|milliliter|millimeter|millisecond|minute|month|nanosecond|ounce|percent|petabyte|pound|second|" +
	"stone|terabit|terabyte|week|yard|year"

// renameRule selects the CLDR keys that match a regular expression and renames them with a template.
type renameRule struct {
	from        *regexp.Regexp
	to          string
	resultCache map[string]string // results so far, because all locales have nearly the same keys
}

func newRenameRule(from, to string) renameRule {
	return renameRule{regexp.MustCompile("^(?:" + from + ")$"), to, map[string]string{}}
}

// addMatching copies the entries that the rules select into t, below a prefix.
func (t table) addMatching(prefix string, entries table, rules ...renameRule) {
	for _, r := range rules {
		for key, value := range entries {
			name, ok := r.resultCache[key]
			if !ok {
				if r.from.MatchString(key) {
					name = r.from.ReplaceAllString(key, r.to)
				}
				r.resultCache[key] = name
			}
			if name != "" {
				t[prefix+"/"+name] = value
			}
		}
	}
}

var calendarRenameRules = []renameRule{
	newRenameRule(`(months|days)/[\w-]+/(abbreviated|narrow|wide)/\w+|dayPeriods/format/\w+/\w+|eras/\w+/\d`, "$0"),
	newRenameRule(`(date|time|dateTime)Formats/(\w+)(/_value)?`, "$1/$2"),
	newRenameRule(`dateTimeFormats-atTime/standard/(\w+)`, "atTime/$1"),
	newRenameRule(`dateTimeFormats/availableFormats/([^-/QwZ]+)(/_value)?`, "skeleton/$1"),
	newRenameRule(`dateTimeFormats/appendItems/(.*)`, "append/$1"),
	newRenameRule(`dateTimeFormats/intervalFormats/(\w+/\w)`, "interval/$1"),
	newRenameRule(`dateTimeFormats/intervalFormats/intervalFormatFallback`, "intervalFallback"),
}

var displayNameRenameRules = []renameRule{newRenameRule(`\w+(-[A-Z0-9]\w+)*(-alt-short)?`, "$0")}

// localeFiles lists the data that is taken from each file of a locale.
var localeFiles = []struct {
	file, root, prefix string
	rules              []renameRule
}{
	{"ca-gregorian", "dates/calendars/gregorian", "gregory", calendarRenameRules},
	{"ca-buddhist", "dates/calendars/buddhist", "buddhist", calendarRenameRules},
	{"ca-persian", "dates/calendars/persian", "persian", calendarRenameRules},
	{"dateFields", "dates/fields", "field", []renameRule{
		newRenameRule(`(.*)/displayName`, "$1/name"),
		newRenameRule(`((?:year|quarter|month|week|day|hour|minute|second)(?:-\w+)?)/relative-type-(.*)`, "$1/$2"),
		newRenameRule(`((?:year|quarter|month|week|day|hour|minute|second)(?:-\w+)?)/relativeTime-type-(\w+)/.*-(\w+)`, "$1/$2/$3"),
	}},
	{"timeZoneNames", "dates/timeZoneNames", "zone", []renameRule{
		newRenameRule(`\w+Format`, "$0"),
		newRenameRule(`zone/(.*)/exemplarCity`, "$1"),
		newRenameRule(`(?:meta)?zone/(.*/(?:long|short)/\w+)`, "$1"),
	}},
	{"numbers", "numbers", "number", []renameRule{
		newRenameRule(`defaultNumberingSystem|minimumGroupingDigits`, "$0"),
		newRenameRule(`(?:symbols|miscPatterns)-numberSystem-(\w+/\w+)`, "$1"),
		newRenameRule(`(decimal|percent|currency)Formats-numberSystem-(\w+)/(standard|accounting)`, "$2/$1/$3"),
		newRenameRule(`(decimal|currency)Formats-numberSystem-(\w+)/(long|short)/\w+/(\d+)-count-(\w+)`, "$2/$1/$3/$4/$5"),
		newRenameRule(`currencyFormats-numberSystem-(\w+)/unitPattern-count-(\w+)`, "$1/currency/name/$2"),
	}},
	{"currencies", "numbers/currencies", "currency", []renameRule{
		newRenameRule(`\w+/(symbol|pattern|decimal|group)`, "$0"),
		newRenameRule(`(\w+)/displayName`, "$1"),
		newRenameRule(`(\w+)/displayName-count-(\w+)`, "$1/$2"),
		newRenameRule(`(\w+)/symbol-alt-narrow`, "$1/narrowSymbol"),
	}},
	{"units", "units", "unit", []renameRule{
		newRenameRule(`(\w+)/per/compoundUnitPattern`, "per/$1"),
		newRenameRule(`(\w+)/\w+-((?:`+unitNamesPattern+`)(?:-per-(?:`+unitNamesPattern+`))?)/unitPattern-count-(\w+)`, "$2/$1/$3"),
		newRenameRule(`(\w+)/\w+-(`+unitNamesPattern+`)/perUnitPattern`, "$2/$1/per"),
	}},
	{"listPatterns", "listPatterns", "list", []renameRule{newRenameRule(`listPattern-type-(.*)`, "$1")}},
	{"languages", "localeDisplayNames/languages", "language", displayNameRenameRules},
	{"territories", "localeDisplayNames/territories", "region", displayNameRenameRules},
	{"scripts", "localeDisplayNames/scripts", "script", displayNameRenameRules},
	{"variants", "localeDisplayNames/variants", "variant", displayNameRenameRules},
	{"localeDisplayNames", "localeDisplayNames", "display", []renameRule{
		newRenameRule(`localeDisplayPattern/(.*)`, "$1"),
		newRenameRule(`types/(calendar/[\w-]+)`, "$1"),
	}},
}

// languageByCalendar restricts each non-Gregorian calendar to the language that uses it by default.
var languageByCalendar = map[string]string{"buddhist": "th", "persian": "fa"}

// calendarIndependentRule selects the entries that non-Gregorian calendars copy from the Gregorian one, because their
// CLDR packages are older.
var calendarIndependentRule = newRenameRule(`gregory/((days|dayPeriods|time|atTime|append)/.*|skeleton/GyMd)`, "$1")

func buildLocaleTable(src *cldrSource, name string) table {
	t := table{}
	language, _, _ := strings.Cut(name, "-")
	for _, f := range localeFiles {
		file := path.Join("main", name, f.file)
		if src.files[file] != nil && cmp.Or(languageByCalendar[f.prefix], language) == language {
			t.addMatching(f.prefix, src.read(file, path.Join("main", name, f.root)), f.rules...)
		}
	}
	for calendar, user := range languageByCalendar {
		if user == language {
			t.addMatching(calendar, maps.Clone(t), calendarIndependentRule)
		}
	}
	// Drop the entries that equal their fallback: plural forms fall back to "other", and symbols to the currency code.
	maps.DeleteFunc(t, func(key, value string) bool {
		dir, last := path.Split(key)
		return (slices.Contains([]string{"zero", "one", "two", "few", "many"}, last) && value == t[dir+"other"]) ||
			(last == "symbol" && value == path.Base(dir))
	})
	return t
}

func buildSupplementalTable(src *cldrSource) table {
	t := table{"version": cldrVersion}
	all := newRenameRule(`.*`, "$0")
	pluralRule := newRenameRule(`(.*)/pluralRule-count-(\w+)`, "$1/$2")
	t.addMatching("cardinal", src.readSupplemental("plurals", "plurals-type-cardinal"), pluralRule)
	t.addMatching("ordinal", src.readSupplemental("ordinals", "plurals-type-ordinal"), pluralRule)
	for key, value := range t {
		condition, _, _ := strings.Cut(value, "@") // Sample numbers follow each plural rule.
		t[key] = strings.TrimSpace(condition)
	}
	t.addMatching("pluralRange", src.readSupplemental("pluralRanges", "plurals"), newRenameRule(`(.*)/pluralRange-start-(\w+)-end-(\w+)`, "$1/$2/$3"))
	t.addMatching("likely", src.readSupplemental("likelySubtags", "likelySubtags"), all)
	t.addMatching("alias", src.readSupplemental("aliases", "metadata/alias"), newRenameRule(`(language|script|territory|variant)Alias/(.*)/_replacement`, "$1/$2"))
	t.addMatching("digits", src.readSupplemental("numberingSystems", "numberingSystems"), newRenameRule(`(\w+)/_digits`, "$1"))
	t.addMatching("currencyDigits", src.readSupplemental("currencyData", "currencyData/fractions"), newRenameRule(`(\w+)/_digits`, "$1"))
	t.addMatching("hour", src.readSupplemental("timeData", "timeData"), newRenameRule(`(.*)/_preferred`, "$1"))
	t.addMatching("dayPeriod", src.readSupplemental("dayPeriods", "dayPeriodRuleSet"), newRenameRule(`(.*)/_(\w+)`, "$1/$2"))
	t.addMatching("week", src.readSupplemental("weekData", "weekData"), newRenameRule(`\w+/\w+`, "$0"))
	t.addMatching("calendar", src.readSupplemental("calendarPreferenceData", "calendarPreferenceData"), all)
	t.addMatching("rtl", src.read("scriptMetadata", "scriptMetadata"), newRenameRule(`(\w+)/rtl`, "$1"))
	for unit := range strings.SplitSeq(unitNamesPattern, "|") {
		t["unit/"+unit] = "1"
	}
	addZones(t, src)
	return t
}

func addZones(t table, src *cldrSource) {
	t.addMatching("metazone", src.readSupplemental("metaZones", "metaZones/metazoneInfo/timezone"), newRenameRule(`(.*)/usesMetazone/_(\w+)`, "$1/$2"))
	t.addMatching("primaryZone", src.readSupplemental("primaryZones", "primaryZones"), newRenameRule(`.*`, "$0"))
	references := src.readSupplemental("metaZones", "metaZones/metazones")
	for key, zone := range references {
		if entry, ok := strings.CutSuffix(key, "_type"); ok {
			t[path.Join("referenceZone", references[entry+"_other"], references[entry+"_territory"])] = zone
		}
	}
	zones := src.read("bcp47/timezone", "keyword/u/tz")
	byRegion := map[string][]string{}
	for key, aliases := range zones {
		id, ok := strings.CutSuffix(key, "/_alias")
		if !ok || id == "unk" {
			continue
		}
		names := strings.Fields(aliases) // The first name is the canonical one.
		for _, name := range names {
			t["zone/"+strings.ToLower(name)] = names[0]
		}
		if !strings.HasPrefix(names[0], "Etc/") {
			region := cmp.Or(zones[id+"/_region"], strings.ToUpper(id[:2]))
			t["zoneRegion/"+names[0]] = region
			byRegion[region] = append(byRegion[region], names[0])
		}
	}
	for region, names := range byRegion {
		slices.Sort(names)
		t["regionZones/"+region] = strings.Join(names, " ")
	}
}
