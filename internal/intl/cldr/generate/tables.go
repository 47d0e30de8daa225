package main

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// units are the units of measurement that ECMA-402 allows.
const units = "acre|bit|byte|celsius|centimeter|day|degree|fahrenheit|fluid-ounce|foot|gallon|gigabit|gigabyte|gram|" +
	"hectare|hour|inch|kilobit|kilobyte|kilogram|kilometer|liter|megabit|megabyte|meter|microsecond|mile|" +
	"mile-scandinavian|milliliter|millimeter|millisecond|minute|month|nanosecond|ounce|percent|petabyte|pound|second|" +
	"stone|terabit|terabyte|week|yard|year"

// rule selects the CLDR keys that match a regular expression and renames them with a template.
type rule struct {
	from    *regexp.Regexp
	to      string
	renamed map[string]string // results so far, because all locales have nearly the same keys
}

func rename(from, to string) rule {
	return rule{regexp.MustCompile("^(?:" + from + ")$"), to, map[string]string{}}
}

// add copies the entries that the rules select into t, below a prefix.
func (t table) add(prefix string, entries table, rules ...rule) {
	for _, r := range rules {
		for key, value := range entries {
			name, ok := r.renamed[key]
			if !ok {
				if r.from.MatchString(key) {
					name = r.from.ReplaceAllString(key, r.to)
				}
				r.renamed[key] = name
			}
			if name != "" {
				t[prefix+"/"+name] = value
			}
		}
	}
}

var calendarRules = []rule{
	rename(`(months|days)/[\w-]+/(abbreviated|narrow|wide)/\w+|dayPeriods/format/\w+/\w+|eras/\w+/\d`, "$0"),
	rename(`(date|time|dateTime)Formats/(\w+)(/_value)?`, "$1/$2"),
	rename(`dateTimeFormats-atTime/standard/(\w+)`, "atTime/$1"),
	rename(`dateTimeFormats/availableFormats/([^-/QwZ]+)(/_value)?`, "skeleton/$1"),
	rename(`dateTimeFormats/appendItems/(.*)`, "append/$1"),
	rename(`dateTimeFormats/intervalFormats/(\w+/\w)`, "interval/$1"),
	rename(`dateTimeFormats/intervalFormats/intervalFormatFallback`, "intervalFallback"),
}

var nameRules = []rule{rename(`\w+(-[A-Z0-9]\w+)*(-alt-short)?`, "$0")}

// localeFiles lists the data that is taken from each file of a locale.
var localeFiles = []struct {
	file, root, prefix string
	rules              []rule
}{
	{"ca-gregorian", "dates/calendars/gregorian", "gregory", calendarRules},
	{"ca-buddhist", "dates/calendars/buddhist", "buddhist", calendarRules},
	{"ca-persian", "dates/calendars/persian", "persian", calendarRules},
	{"dateFields", "dates/fields", "field", []rule{
		rename(`(.*)/displayName`, "$1/name"),
		rename(`((?:year|quarter|month|week|day|hour|minute|second)(?:-\w+)?)/relative-type-(.*)`, "$1/$2"),
		rename(`((?:year|quarter|month|week|day|hour|minute|second)(?:-\w+)?)/relativeTime-type-(\w+)/.*-(\w+)`, "$1/$2/$3"),
	}},
	{"timeZoneNames", "dates/timeZoneNames", "zone", []rule{
		rename(`\w+Format`, "$0"),
		rename(`zone/(.*)/exemplarCity`, "$1"),
		rename(`(?:meta)?zone/(.*/(?:long|short)/\w+)`, "$1"),
	}},
	{"numbers", "numbers", "number", []rule{
		rename(`defaultNumberingSystem|minimumGroupingDigits`, "$0"),
		rename(`(?:symbols|miscPatterns)-numberSystem-(\w+/\w+)`, "$1"),
		rename(`(decimal|percent|currency)Formats-numberSystem-(\w+)/(standard|accounting)`, "$2/$1/$3"),
		rename(`(decimal|currency)Formats-numberSystem-(\w+)/(long|short)/\w+/(\d+)-count-(\w+)`, "$2/$1/$3/$4/$5"),
		rename(`currencyFormats-numberSystem-(\w+)/unitPattern-count-(\w+)`, "$1/currency/name/$2"),
	}},
	{"currencies", "numbers/currencies", "currency", []rule{
		rename(`\w+/(symbol|pattern|decimal|group)`, "$0"),
		rename(`(\w+)/displayName`, "$1"),
		rename(`(\w+)/displayName-count-(\w+)`, "$1/$2"),
		rename(`(\w+)/symbol-alt-narrow`, "$1/narrowSymbol"),
	}},
	{"units", "units", "unit", []rule{
		rename(`(\w+)/per/compoundUnitPattern`, "per/$1"),
		rename(`(\w+)/\w+-((?:`+units+`)(?:-per-(?:`+units+`))?)/unitPattern-count-(\w+)`, "$2/$1/$3"),
		rename(`(\w+)/\w+-(`+units+`)/perUnitPattern`, "$2/$1/per"),
	}},
	{"listPatterns", "listPatterns", "list", []rule{rename(`listPattern-type-(.*)`, "$1")}},
	{"languages", "localeDisplayNames/languages", "language", nameRules},
	{"territories", "localeDisplayNames/territories", "region", nameRules},
	{"scripts", "localeDisplayNames/scripts", "script", nameRules},
	{"variants", "localeDisplayNames/variants", "variant", nameRules},
	{"localeDisplayNames", "localeDisplayNames", "display", []rule{
		rename(`localeDisplayPattern/(.*)`, "$1"),
		rename(`types/(calendar/[\w-]+)`, "$1"),
	}},
}

// calendarLanguages restricts each non-Gregorian calendar to the language that uses it by default.
var calendarLanguages = map[string]string{"buddhist": "th", "persian": "fa"}

// calendarIndependent selects the entries that those calendars, whose packages are older, take from the Gregorian one.
var calendarIndependent = rename(`gregory/((days|dayPeriods|time|atTime|append)/.*|skeleton/GyMd)`, "$1")

func locale(src *source, name string) table {
	t := table{}
	language, _, _ := strings.Cut(name, "-")
	for _, f := range localeFiles {
		file := path.Join("main", name, f.file)
		if src.files[file] != nil && cmp.Or(calendarLanguages[f.prefix], language) == language {
			t.add(f.prefix, src.read(file, path.Join("main", name, f.root)), f.rules...)
		}
	}
	for calendar, user := range calendarLanguages {
		if user == language {
			t.add(calendar, maps.Clone(t), calendarIndependent)
		}
	}
	// Drop the entries that equal their fallback: plural forms fall back to "other", and symbols to the currency code.
	maps.DeleteFunc(t, func(key, value string) bool {
		dir, last := path.Split(key)
		return slices.Contains([]string{"zero", "one", "two", "few", "many"}, last) && value == t[dir+"other"] ||
			last == "symbol" && value == path.Base(dir)
	})
	return t
}

func supplemental(src *source) table {
	t := table{"version": version}
	all := rename(`.*`, "$0")
	pluralRule := rename(`(.*)/pluralRule-count-(\w+)`, "$1/$2")
	t.add("cardinal", src.supplement("plurals", "plurals-type-cardinal"), pluralRule)
	t.add("ordinal", src.supplement("ordinals", "plurals-type-ordinal"), pluralRule)
	for key, value := range t {
		condition, _, _ := strings.Cut(value, "@") // Sample numbers follow each plural rule.
		t[key] = strings.TrimSpace(condition)
	}
	t.add("pluralRange", src.supplement("pluralRanges", "plurals"), rename(`(.*)/pluralRange-start-(\w+)-end-(\w+)`, "$1/$2/$3"))
	t.add("likely", src.supplement("likelySubtags", "likelySubtags"), all)
	t.add("alias", src.supplement("aliases", "metadata/alias"), rename(`(language|script|territory|variant)Alias/(.*)/_replacement`, "$1/$2"))
	t.add("digits", src.supplement("numberingSystems", "numberingSystems"), rename(`(\w+)/_digits`, "$1"))
	t.add("currencyDigits", src.supplement("currencyData", "currencyData/fractions"), rename(`(\w+)/_digits`, "$1"))
	t.add("hour", src.supplement("timeData", "timeData"), rename(`(.*)/_preferred`, "$1"))
	t.add("dayPeriod", src.supplement("dayPeriods", "dayPeriodRuleSet"), rename(`(.*)/_(\w+)`, "$1/$2"))
	t.add("week", src.supplement("weekData", "weekData"), rename(`\w+/\w+`, "$0"))
	t.add("calendar", src.supplement("calendarPreferenceData", "calendarPreferenceData"), all)
	t.add("rtl", src.read("scriptMetadata", "scriptMetadata"), rename(`(\w+)/rtl`, "$1"))
	for unit := range strings.SplitSeq(units, "|") {
		t["unit/"+unit] = "1"
	}
	addZones(t, src)
	return t
}

func addZones(t table, src *source) {
	t.add("metazone", src.supplement("metaZones", "metaZones/metazoneInfo/timezone"), rename(`(.*)/usesMetazone/_(\w+)`, "$1/$2"))
	t.add("primaryZone", src.supplement("primaryZones", "primaryZones"), rename(`.*`, "$0"))
	references := src.supplement("metaZones", "metaZones/metazones")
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
