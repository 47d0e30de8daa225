// Records the results of Node.js for a matrix of locales, options and values. TestIntlAPIOutputMatchesOutputRecordedFromNodeJS compares with them.
// It needs Node.js 26 with the same major CLDR version as package cldr.
//
//   node reference.mjs reference.jsonl.gz     the sample that is checked in
//   node reference.mjs FILE all               every option in every locale, for: go test -run RecordedFromNodeJS -reference FILE

import { writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';

process.env.TZ = 'UTC';
if (!process.versions.cldr.startsWith('48.')) throw new Error(`need CLDR 48, found ${process.versions.cldr}`);
const [file, all] = process.argv.slice(2);

const words = (text) => text.split(/\s+/);
const mainLocales = words('en-US en-GB de-DE ja');
const locales = [...mainLocales, ...words(`af ar ar-EG ar-SA bg bn ca cs cy da de-AT de-CH el en-AU en-CA en-IE en-IN en-NZ en-SG en-ZA es es-AR
  es-MX es-US et eu fa fi fil fr fr-CA fr-CH ga gl he hi hr hu id is it ko lt lv ms mt nb nl nl-BE nn pl pt-BR pt-PT ro ru sk sl sr sr-Latn
  sv-SE sw ta th tr uk ur vi zh-CN zh-HK zh-TW`)];

/** Returns all combinations of the listed values. */
function product(choices) {
  return Object.entries(choices).reduce((sets, [name, values]) => sets.flatMap((set) => [values].flat().map((value) => ({ ...set, [name]: value }))), [{}]);
}

function outcome(run) {
  try {
    return run() ?? '';
  } catch (error) {
    return { error: error.name };
  }
}

/** V8 mistakes letters in a date pattern's literal text for fields, so leave out the fields that are not shown. */
function resolvedOptions(object) {
  const entries = Object.entries(object.resolvedOptions());
  if (!(object instanceof Intl.DateTimeFormat)) return entries;
  const shown = object.formatToParts(0).map((part) => part.type);
  const fields = words('weekday era year month day dayPeriod hour minute second fractionalSecondDigits timeZoneName');
  return entries.filter(([name]) => !fields.includes(name) || shown.includes(name.replace('Digits', '')));
}

const lines = [];
let counter = 0;

/** Records calls, each given as [host operation, its arguments, function that returns the expected result]. */
function record(service, tags, choices, calls) {
  for (const locale of tags) {
    for (const options of choices.flatMap(product)) {
      if (!all && tags === locales && !mainLocales.includes(locale) && counter++ % 17) continue;
      const strings = Object.fromEntries(Object.entries(options).filter(([, v]) => v !== undefined).map(([k, v]) => [k, String(v)]));
      const object = outcome(() => new Intl[service](locale, options));
      const results = [{ op: 'resolve', want: object.error ? object : resolvedOptions(object) }];
      if (!object.error) results.push(...calls.map(([op, args, run]) => ({ op, args, want: outcome(() => run(object)) })));
      lines.push(JSON.stringify({ spec: { service, locales: [locale], options: strings }, results }));
    }
  }
}

const text = (op, ...args) => [op, [false, ...args], (f) => f.format(...args)];
const parts = (op, ...args) => [op, [true, ...args], (f) => f.formatToParts(...args)];
const range = (op, ...args) => [op, [false, ...args], (f) => f.formatRange(...args)];
const rangeParts = (op, ...args) => [op, [true, ...args], (f) => f.formatRangeToParts(...args)];

const none = undefined;
const n = 'numeric';
const two = '2-digit';
const widths = words('long short narrow');
const styles = words('full long medium short');
const zoneNames = words('short long shortOffset longOffset shortGeneric longGeneric');

const [summer, winter, noon] = ['2025-07-01T00:05:09.087Z', '2024-12-25T21:30:00Z', '1999-03-07T12:00:00Z'].map(Date.parse);
const dates = [parts('date', summer), text('date', winter), text('date', noon)];
record('DateTimeFormat', locales, [
  { dateStyle: [none, ...styles], timeStyle: [none, ...styles], timeZone: 'America/New_York' },
  { dateStyle: [none, 'medium'], timeStyle: ['short', 'long'], hour12: [true, false] },
  { weekday: [none, 'short', 'long'], year: [none, n], month: [n, two, 'short', 'long'], day: [none, n, two] },
  { weekday: widths, day: [none, n] }, { year: [n, two], month: [none, two, 'narrow'] }, { day: [n, two] }, { era: widths, year: [none, n] },
  { hour: [n, two], minute: [none, two], second: [none, two], hour12: [none, true, false] },
  { hour: n, minute: n, hourCycle: words('h11 h12 h23 h24') }, { hour: [none, n], dayPeriod: widths },
  { minute: [none, n], second: n, fractionalSecondDigits: [none, 2] }, { weekday: ['short', 'long'], hour: n, minute: n },
  { weekday: [none, 'long'], year: n, month: [n, 'short', 'long'], day: n, hour: n, minute: n, second: [none, n], timeZoneName: [none, 'short'] },
  { era: [none, 'short'], year: n, month: two, day: two, hour: two, minute: two, second: two, hour12: false, fractionalSecondDigits: [none, 3] },
  { hour: [none, n], timeZoneName: zoneNames, timeZone: ['Europe/Berlin', 'Asia/Kolkata'] },
  { dateStyle: 'long', calendar: 'gregory', numberingSystem: ['latn', 'deva'] },
], dates);
const zones = all ? Intl.supportedValuesOf('timeZone') : words('Europe/London Europe/Dublin America/Phoenix America/St_Johns Australia/Lord_Howe Africa/Casablanca');
record('DateTimeFormat', ['en'], [{ hour: n, minute: n, timeZoneName: zoneNames, timeZone: [...zones, ...words('utc GMT us/pacific EST Etc/GMT+5 +0530 -08 Mars/Base Local')] }], dates.slice(0, 2));
record('DateTimeFormat', ['en'], [{ era: 'short', year: n, month: n, day: n, hour: n, timeZoneName: 'longOffset', timeZone: 'America/New_York' }],
  [-1e14, -3e12, -1, 4e12, 8.64e15, 9e15].map((t) => text('date', t)));
record('DateTimeFormat', words('en-u-hc-h23 de-u-nu-thai-co-phonebk th-u-ca-gregory-nu-thai de-XX iw xx default en_US'), [{ timeStyle: 'short', hour12: [none, true], year: [none, n] }, { month: 'wide' }], dates);
record('DateTimeFormat', locales, [
  { dateStyle: [none, ...styles] }, { dateStyle: [none, 'medium'], timeStyle: ['short', 'medium'] }, { year: [none, n], month: ['short', 'long'], day: [none, n] },
], [...[0, 0.2, 3, 15, 1000, 10000].map((hours) => range('date', summer, summer + hours * 36e5)), rangeParts('date', summer, summer + 72 * 36e5)]);

const numbers = [...words('0 1 2 1.005 1234.5 999999').map((v) => text('number', v)), parts('number', '-1234567.891')];
record('NumberFormat', locales, [
  { style: ['decimal', 'percent'], signDisplay: [none, 'always'] }, { useGrouping: [false, 'always', 'min2'] }, { numberingSystem: ['latn', 'arab'] },
  { style: 'currency', currency: words('USD eur JPY CHF KWD'), currencyDisplay: words('symbol narrowSymbol code name') },
  { style: 'currency', currency: ['USD', 'CHF'], currencySign: 'accounting', signDisplay: [none, 'exceptZero'] },
  { style: ['decimal', 'percent', 'currency'], currency: 'USD', notation: words('compact scientific engineering') },
  { style: 'unit', unit: words('day celsius percent megabyte kilometer-per-hour byte-per-second liter-per-acre'), unitDisplay: widths },
], numbers);
record('NumberFormat', locales, [{ notation: 'compact', compactDisplay: ['short', 'long'], maximumFractionDigits: [none, 1] }],
  words('0.012 999.5 1000 -1500 21000 123456 1e6 2.5e6 5e9 1e12 1e15 1e21').map((v) => text('number', v)));
record('NumberFormat', ['en'], [
  { maximumFractionDigits: [0, 2], roundingMode: words('ceil floor expand trunc halfCeil halfFloor halfExpand halfTrunc halfEven up') },
  { minimumFractionDigits: [none, 2, 5], maximumFractionDigits: [none, 2, 101], trailingZeroDisplay: [none, 'stripIfInteger'] },
  { minimumSignificantDigits: [none, 2], maximumSignificantDigits: 3, maximumFractionDigits: 1, roundingPriority: words('auto morePrecision lessPrecision') },
  { minimumFractionDigits: [none, 2], maximumFractionDigits: 2, roundingIncrement: [5, 25, 3] }, { minimumIntegerDigits: [0, 2, 6] },
  { signDisplay: words('never always exceptZero negative') }, { notation: ['scientific', 'engineering', 'compact'] },
  { style: 'currency', currency: [none, 'US', 'XYZ'], maximumFractionDigits: [none, 0] }, { style: 'unit', unit: [none, 'parsec'] },
], words('0 -0 0.5 -0.5 1.5 2.5 -2.675 0.00012345 -1e-7 99.999 1234567.5 NaN Infinity -Infinity').map((v) => text('number', v)));
record('NumberFormat', ['en-IN'], [{}], [text('number', '123456789012345678901234567890.1235')]);
record('NumberFormat', locales, [{ style: words('decimal percent currency unit'), currency: 'EUR', unit: 'meter', unitDisplay: 'long' }, { notation: 'compact' }],
  [rangeParts('number', '3', '5'), range('number', '-3', '5'), range('number', '5', '5'), range('number', '2000', '5000')]);

record('PluralRules', [...locales, 'br', 'kk'], [{ type: ['cardinal', 'ordinal'] }, { minimumFractionDigits: 1 }],
  words('0 1 -1 2 3 5 11 12 21 22 101 0.1 1.5 1000000 NaN').map((v) => ['plural', [v], (p) => p.select(v)]));
record('PluralRules', locales, [{}], [['0', '1'], ['1', '2'], ['2', '5']].map((ends) => ['plural', ends, (p) => p.selectRange(...ends)]));
record('RelativeTimeFormat', locales, [{ style: widths, numeric: ['always', 'auto'] }], [
  ...words('year quarter months week day hour minute second').flatMap((unit) => words('-2 -1 -0 1 5').map((v) => text('relativeTime', v, unit))),
  parts('relativeTime', '1234.5', 'days'), text('relativeTime', '1', 'eon'), text('relativeTime', 'NaN', 'day'),
]);
record('ListFormat', locales, [{ type: words('conjunction disjunction unit'), style: widths }],
  [[], ['a'], ['a', 'Iris'], ['a', '{1}', 'ocho'], words('a b c d hielo')].map((list) => ['list', [true, JSON.stringify(list)], (f) => f.formatToParts(list)]));
const codes = {
  region: 'US GB DE HK 419 QQ U', language: 'de en-GB pt-BR zh-Hant-TW fr-SN qqq en_US', script: 'Latn Cyrl', currency: 'USD eur QQQ',
  calendar: 'gregory hebrew', dateTimeField: 'year weekOfYear eon',
};
for (const [type, list] of Object.entries(codes)) {
  record('DisplayNames', locales, [{ type, style: widths }, { type, fallback: 'none', languageDisplay: 'standard' }],
    words(list).map((code) => ['displayName', [code], (names) => names.of(code)]));
}

// Each list is recorded in sorted order, with the result of comparing each string to the next.
const sorted = (list) => ['sort', list, (c) => list.toSorted(c.compare).flatMap((s, i, order) => (i ? [c.compare(order[i - 1], s), s] : [s]))];
record('Collator', [...locales, 'de-u-co-phonebk', 'zh-u-co-stroke'], [{}], [
  'pear Zucchini apple Apple Äpfel Aal Åre Öl Øl Über ñu nube czar chata hrad čaj Łódź lody şal sol ılık ip wax vex yak', 'côté coté côte cote',
  'яблоко ёж еда Жук ґанок гора zoo 1', 'ώρα Αθήνα βήτα zoo', '中国 北京 上海 安 zoo', 'さくら カメ あめ zoo', '하늘 가방 zoo', 'שלום אבא zoo', 'سلام باب zoo', 'ไก่ ขา zoo',
].map((list) => sorted(words(list))));
record('Collator', ['en', 'de', 'en-u-kn-kf-upper'], [{ sensitivity: words('base accent case variant'), numeric: [none, true], caseFirst: [none, 'upper'], ignorePunctuation: [none, true] }], [
  words('b A á a Á a\u0301 aB Ab AB ab ß ss'), words('v10 v9 v09 v0 v00 v v1.10 v1.2 v0a 12345678901234567890 99 ٣'), ['a b', 'ab', 'a-c', 'a_a', '', '$a', '😀'],
  Array.from({ length: 95 }, (_, i) => String.fromCharCode(32 + i)),
].map(sorted));

writeFileSync(file, gzipSync(lines.join('\n'), { level: all ? 1 : 9 }));
