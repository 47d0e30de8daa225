const at = new Date('2025-07-01T02:30:00Z');
const fruit = ['pear', 'Zucchini', 'Äpfel', 'apple', 'Apple', 'item10', 'item9'];

function errorName(run) {
  try {
    return run();
  } catch (error) {
    return error.name;
  }
}

export default {
  'Date methods': () => ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString'].flatMap((method) => [
    at[method](), new Date(NaN)[method](),
    ...[{}, { month: 'long' }, { hour: '2-digit' }, { timeZoneName: 'short' }, { dateStyle: 'long' }, { timeStyle: 'short' }, { hour12: 0 }]
      .flatMap((options) => ['en-US', 'de'].map((locale) => errorName(() => at[method](locale, { timeZone: 'America/New_York', ...options })))),
  ]),
  'DateTimeFormat': () => {
    const format = new Intl.DateTimeFormat(['xx', new Intl.Locale('en-GB')], { dateStyle: 'medium', timeZone: 'asia/tokyo' });
    return [[at, 0].map(format.format), format.formatToParts(at), format.formatRange(0, at), format.formatRangeToParts(at, +at + 2e8), format.resolvedOptions()];
  },
  'Number, BigInt and Array methods': () => [
    (1234567.891).toLocaleString(), (-0).toLocaleString(), (1e21).toLocaleString('en-IN'), (2n ** 70n).toLocaleString('de'),
    [1234.5, null, at, 'a'].toLocaleString('fr'), Float64Array.of(0.5, 1).toLocaleString('en', { style: 'percent' }),
  ],
  'NumberFormat': () => {
    const format = new Intl.NumberFormat('de-CH', Object.create({ style: 'currency', currency: 'chf', maximumFractionDigits: '3' }));
    const values = [' 12345678901234567890.12 ', '+.5', '0x10', '', 'abc', null, undefined, true, [7], { valueOf: () => '9007199254740993' }];
    return [values.map(format.format), format.formatToParts(-1e4), format.formatRange(1, 2), format.resolvedOptions()];
  },
  'useGrouping': () => [true, false, 0, 'min2', 'false', undefined].map((useGrouping) => (1234).toLocaleString('es', { useGrouping })),
  'plurals, relative times, lists and names': () => [
    new Intl.PluralRules('en', { type: 'ordinal' }).select(22), new Intl.PluralRules('ru').selectRange(1, 3), new Intl.PluralRules('ar').resolvedOptions(),
    new Intl.RelativeTimeFormat('fr', { numeric: 'auto' }).format(-1, 'day'), new Intl.RelativeTimeFormat('en').formatToParts(-0, 'hours'),
    new Intl.ListFormat('en').format(new Set(fruit)), new Intl.ListFormat('de').formatToParts(),
    ['DE', 'QQ'].map((code) => new Intl.DisplayNames('fr', { type: 'region', fallback: 'none' }).of(code)),
  ],
  'collation': () => [
    ...[undefined, 'sv', ['de']].map((locale) => fruit.toSorted((a, b) => a.localeCompare(b, locale))),
    fruit.toSorted(Intl.Collator('en', { numeric: true, caseFirst: 'upper' }).compare), 'a'.localeCompare('Á', 'en', { sensitivity: 'base' }),
  ],
  'a long table': () => Array.from({ length: 2000 }, (_, i) => `${((i * 7919) % 2003).toLocaleString('en')} ${new Date(i * 1e9).toLocaleDateString('en', { dateStyle: 'medium' })}`)
    .toSorted((a, b) => a.localeCompare(b, undefined, { numeric: true })).slice(990, 1010),
  'normalization and case': () => [
    ...[undefined, 'NFD', 'NFKC', 'NFKD'].map((form) => '\ufeffCrèm\u0065\u0301 ﬁ 한 \ud800é'.normalize(form)),
    'Iİ'.toLocaleLowerCase('tr'), 'iß'.toLocaleUpperCase(['tr']), 'ΟΔΟΣ'.toLocaleLowerCase('en'), 'é'.toLocaleUpperCase(),
    'ΣΟΦΟΣ Σ σοφοσ'.toLowerCase(), 'ΟΔΟΣ'.toLocaleLowerCase(),
  ],
  'Segmenter': () => ['grapheme', 'word', 'sentence'].map((granularity) => {
    const segments = new Intl.Segmenter('en', { granularity }).segment("It's 3.5 👨‍👩‍👧 \ud800. Go!");
    return [[...segments], segments.containing(11), segments.containing(99)];
  }),
  'Locale': () => ['en-US', 'ar-EG', 'zh-hant-u-ca-roc-kn', 'iw'].map((tag) => {
    const locale = new Intl.Locale(tag, { hourCycle: 'h23' });
    const { baseName, language, script, region, calendar, numeric } = locale;
    const { firstDay, weekend } = locale.getWeekInfo();
    return [`${locale.maximize()}`, `${locale.minimize()}`, baseName, language, script, region, calendar, numeric, firstDay, weekend, locale.maximize().getTextInfo()];
  }),
  'namespace and classes': () => {
    class Money extends Intl.NumberFormat {}
    return [
      String(Intl), Object.keys(Intl), String(new Money()), new Money() instanceof Money, Intl.Collator() instanceof Intl.Collator, Intl.Collator.name,
      Intl.DateTimeFormat().resolvedOptions(), Intl.getCanonicalLocales(['EN-us', 'en-US']), Intl.NumberFormat.supportedLocalesOf(['xx', 'pt-BR']),
      Intl.supportedValuesOf('unit'), Intl.supportedValuesOf('timeZone'),
    ];
  },
  'errors': () => [
    () => at.toLocaleString('en_US'), () => at.toLocaleString(null), () => at.toLocaleString('en', null), () => at.toLocaleString([1]),
    () => at.toLocaleString('en', { timeZone: 'Mars/Base' }), () => Intl.DateTimeFormat().format('soon'), () => Intl.DateTimeFormat().formatRange(at),
    () => (1).toLocaleString('en', { style: 'currency' }), () => new Intl.ListFormat().format([1]), () => Intl.PluralRules(), () => new Intl.Locale(),
    () => 'a'.normalize('nfc'), () => 'a'.localeCompare('a', '*'), () => Intl.supportedValuesOf('colour'),
  ].map(errorName),
};

export const unsupported = {
  'other calendars': [() => at.toLocaleDateString('ja-JP-u-ca-japanese'), /calendar "japanese" is not supported/],
  'other collations': [() => new Intl.Collator('en', { collation: 'emoji' }), /collation "emoji" is not supported/],
};
