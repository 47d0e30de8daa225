package intl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// weekdayKeys are CLDR's keys for the days of the week, indexed by time.Weekday.
var weekdayKeys = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

// localeKeywords maps the options and properties of Intl.Locale to the keys of the -u- extension.
var localeKeywords = map[string]string{
	"calendar": "ca", "collation": "co", "firstDayOfWeek": "fw", "hourCycle": "hc", "caseFirst": "kf", "numeric": "kn", "numberingSystem": "nu",
}

// applyLocaleOptions overrides the parts of a tag with the options of the Intl.Locale constructor.
func applyLocaleOptions(t languageTag, o *optionReader) (languageTag, error) {
	t.language = cmp.Or(o.patternOption("language", languagePattern), t.language)
	t.script = cmp.Or(o.patternOption("script", scriptPattern), t.script)
	t.region = cmp.Or(o.patternOption("region", regionPattern), t.region)
	if o.has("variants") {
		t.variants = strings.Split(o.patternOption("variants", variantsPattern), "-")
	}
	o.enumOption("hourCycle", "", hourCycles...)
	o.enumOption("caseFirst", "", caseFirstValues...)
	if day, err := strconv.ParseUint(o.values["firstDayOfWeek"], 10, 3); err == nil {
		o.values["firstDayOfWeek"] = weekdayKeys[day%7]
	}
	for name, key := range localeKeywords {
		if o.has(name) {
			t.keywords[key] = o.patternOption(name, keywordPattern)
		}
	}
	if o.err != nil {
		return languageTag{}, o.err
	}
	return parseTag(t.String())
}

// describeLocale returns the properties of an Intl.Locale. An empty string stands for undefined.
func describeLocale(t languageTag) map[string]any {
	data, likely := cldr.Supplemental(), t.maximize()
	week := func(key string) string {
		return cmp.Or(data.Get("week", key, likely.region), data.Get("week", key, "001"))
	}
	isoDay := func(name string) int { return (slices.Index(weekdayKeys, name)+6)%7 + 1 }
	firstDay := week("firstDay")
	if slices.Contains(weekdayKeys, t.keywords["fw"]) {
		firstDay = t.keywords["fw"]
	}
	minimalDays, _ := strconv.Atoi(week("minDays"))
	direction := "ltr"
	if data.Get("rtl", likely.script) == "YES" {
		direction = "rtl"
	}
	preferred := func(key string, defaults ...string) []string {
		if value := t.keywords[key]; value != "" {
			return []string{value}
		}
		return append([]string{}, defaults...)
	}
	info := map[string]any{
		"tag": t.String(), "maximal": likely.String(), "minimal": t.minimize().String(), "baseName": t.baseName(),
		"language": t.language, "script": t.script, "region": t.region, "variants": strings.Join(t.variants, "-"),
		"calendars":        preferred("ca", regionCalendars(likely.region)...),
		"collations":       preferred("co", collations[t.language]...),
		"hourCycles":       preferred("hc", defaultHourCycle(likely)),
		"numberingSystems": preferred("nu", negotiateLocale("Locale", []languageTag{t}).Get("number/defaultNumberingSystem")),
		"textInfo":         map[string]string{"direction": direction},
		"weekInfo": struct {
			FirstDay    int   `json:"firstDay"`
			Weekend     []int `json:"weekend"`
			MinimalDays int   `json:"minimalDays"`
		}{isoDay(firstDay), slices.Compact([]int{isoDay(week("weekendStart")), isoDay(week("weekendEnd"))}), minimalDays},
	}
	if t.region != "" {
		info["timeZones"] = strings.Fields(data.Get("regionZones", t.region))
	}
	for name, key := range localeKeywords {
		info[name] = t.keywords[key]
	}
	info["numeric"] = t.keywords["kn"] == "true"
	return info
}

// regionCalendars returns the calendars that are used in a region, the default first.
func regionCalendars(region string) (names []string) {
	data := cldr.Supplemental()
	for _, i := range data.Children("calendar", region) {
		names = append(names, strings.Replace(data.Get("calendar", region, i), "gregorian", "gregory", 1))
	}
	if names == nil {
		return []string{"gregory"}
	}
	return names
}

// supportedValues implements Intl.supportedValuesOf.
func supportedValues(key string) (values []string, err error) {
	data := cldr.Supplemental()
	switch key {
	case "calendar":
		values = []string{"gregory", "iso8601"}
	case "collation":
		for _, names := range collations {
			values = append(values, names...)
		}
	case "currency":
		values = cldr.Locale(defaultLocale).Children("currency")
	case "numberingSystem":
		values = data.Children("digits")
	case "timeZone":
		for _, region := range data.Children("regionZones") {
			values = append(values, strings.Fields(data.Get("regionZones", region))...)
		}
	case "unit":
		values = data.Children("unit")
	default:
		return nil, rangeError("Invalid key: %.80s", key)
	}
	slices.Sort(values)
	return values, nil
}
