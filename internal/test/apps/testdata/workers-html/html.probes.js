const encoder = new TextEncoder();

// respond returns a response whose body arrives in chunks of the given size.
function respond(input, size = Infinity, type = 'text/html') {
  let rest = typeof input === 'string' ? encoder.encode(input) : Uint8Array.from(input);
  const pull = (controller) => {
    if (rest.length === 0) return controller.close();
    controller.enqueue(rest.slice(0, size));
    rest = rest.slice(Math.min(size, rest.length));
  };
  return new Response(new ReadableStream({ pull }), { headers: { 'content-type': type } });
}

const rewrite = (html, selector, handlers) => new HTMLRewriter().on(selector, handlers).transform(respond(html)).text();
const outcome = (run) => Promise.resolve().then(run).catch((error) => error.name);
const each = (list, run) => list.reduce(async (results, item) => [...(await results), await outcome(() => run(item))], []);

// observe lists what handlers see. The division of text into chunks is not specified, so it joins them.
async function observe(html, size) {
  const seen = [];
  let text = '';
  const output = await new HTMLRewriter()
    .on('*', { element: (e) => void seen.push([e.tagName, e.namespaceURI.slice(-5), ...e.attributes]) })
    .onDocument({
      doctype: (d) => void seen.push(['doctype', d.name, d.publicId, d.systemId]),
      comments: (c) => void seen.push(['comment', c.text]),
      text(t) {
        text += t.text;
        if (t.lastInTextNode) [text] = ['', seen.push(text)];
      },
    })
    .transform(respond(html, size))
    .text();
  return [html, JSON.stringify(seen), output === html];
}

function random(seed) {
  const next = (n) => (seed = (seed * 48271) % 2147483647) % n;
  return { next, pick: (list) => list[next(list.length)] };
}

const fragments = [
  '<div>', '</div>', '<div id=main class="a b">', '<p>', '</p>', '<P CLASS=b lang=en-GB>', '<a href="/x?a=1&amp;b" rel=NoFollow>', '</a>', '<li>', '</li>', '<ul>', '</ul>',
  '<span  data-x = \'y>z\' hidden>', '</span >', '<br>', '<img src=a.png/>', '<input value="" />', '<x-y/>', 'text', ' a < b ', 'größe €', '&lt;', '<!-- note -->',
  '<script>if (a<b) "</p>"</script>', '<title><b></title>', '<svg><path d="M0"/><g></g></svg>',
];
const selectors = [
  '*', 'div', 'p', 'a[href]', 'div p', 'div > *', '#main .b', '.a.b', 'li:first-child', ':nth-child(2n+1)', 'p:nth-of-type(2)', ':not(div, p)', '[lang|=en]', '[rel=nofollow]',
  '[data-x*=">"]', '[href^="/"], [src$="/"]', 'ul li, span', 'br, img, input', 'script', 'svg *', 'div div > a',
];
const edits = {
  before: (t) => t.before('<1>'),
  beforeHTML: (t) => t.before('<2>', { html: true }),
  after: (t) => t.after('3&'),
  afterHTML: (t) => t.after('<4>', { html: true }),
  remove: (t) => t.remove(),
  replace: (t) => t.replace('5'),
  prepend: (e) => e.prepend('6'),
  append: (e) => e.append('7'),
  inner: (e) => e.setInnerContent('<8>', { html: true }),
  unwrap: (e) => e.removeAndKeepContent(),
  rename: (e) => void (e.tagName = 'New'),
  set: (e) => e.setAttribute('Class', 'say "<&>"').setAttribute('n', e.removed),
  unset: (e) => e.removeAttribute('HREF').removeAttribute('id'),
  end: (e) => /^(br|img|input|path|new)$/.test(e.tagName) || e.onEndTag((tag) => void tag.before(`[${tag.name}]`)),
};

function randomCase(seed) {
  const { next, pick } = random(seed * 7919);
  const html = Array.from({ length: 5 + next(25) }, () => pick(fragments)).join('');
  const rewriter = new HTMLRewriter();
  const rules = Array.from({ length: 1 + next(3) }, () => {
    const [selector, kind] = [pick(selectors), pick(['element', 'element', 'element', 'comments', 'text'])];
    const names = Array.from({ length: 1 + next(3) }, () => pick(Object.keys(edits).slice(0, kind === 'element' ? Infinity : 6)));
    rewriter.on(selector, {
      [kind](token) {
        if (kind === 'text' && !token.lastInTextNode) token.remove();
        else for (const name of names) edits[name](token);
      },
    });
    return `${selector} ${kind} ${names}`;
  });
  return rewriter.transform(respond(html, 1 + next(40))).text().then((output) => [html, rules.join('; '), output]);
}

const oddMarkup = [
  '<', '>', '</', '<!', '<!--', '-->', '--!>', '-', '<?', '"', "'", '=', ' ', '/', 'a', 'é', '<b', '<b>', '</b>', '<script>', '</script', '</script>', '<style>', '</STYLE >', '<textarea>',
  '</textarea>', '<svg>', '</svg>', '<math>', '<mi>', '</mi>', '<desc>', '</desc>', '<![CDATA[', ']]>', '<!DOCTYPE html>', '<font size=1>',
];

function randomMarkup(seed) {
  const { next, pick } = random(seed * 104729);
  return observe(Array.from({ length: 2 + next(14) }, () => pick(oddMarkup)).join(''), 1 + next(12));
}

// batches returns five probes of 25 seeds each, so that none comes near the time limit of a request.
const batches = (name, run) => Object.fromEntries([0, 1, 2, 3, 4].map((batch) =>
  [`${name} ${batch}`, () => each(Array.from({ length: 25 }, (_, i) => batch * 25 + i + 1), run)]));

export default {
  ...batches('random edits', randomCase),
  ...batches('random markup', randomMarkup),
  'plain markup in large chunks': () => each(['ul > li:nth-of-type(2) .b', 'li:nth-child(3)', 'img[alt="é"], p.a', '*'], (selector) =>
    new HTMLRewriter().on(selector, { element: (e) => void e.setAttribute('n', '1').after('!') })
      .transform(respond('<ul><li><p class="a">x</p></li><br><li>é<i class="a b"></i><img alt="é"><li>y</b></ul><p class="ab">'.repeat(3), 150)).text()),
  'a tag that spans many chunks': async () => {
    const html = await new HTMLRewriter().on('img', { element: (e) => void e.after(e.getAttribute('src').length) })
      .transform(respond(`<img src="${'A'.repeat(9000)}>${'B'.repeat(9000)}">end`, 1000)).text();
    return [html.length, html.slice(-12)];
  },
  'doctypes': () => each(['<!DOCTYPE HTML>', '<!doctype html PUBLIC "a" \'b\'>', '<!DOCTYPE x SYSTEM "s">', '<!DOCTYPE>'], (html) => observe(html, 3)),
  'scripts': () => each(['<script><!--<script></script>--></script>a', '<script><!--></script>b', '<plaintext></plaintext>'], (html) => observe(html, 2)),
  'invalid selectors': () => each(['', 'a +b', 'a ~ b', ':last-child', 'a:hover', '[a', 'a,', '> a', 'a::before', '.1'], (selector) => rewrite('<a>', selector, {})),
  'escaped selectors': () => each(['.md\\:flex', '#\\31 a', '[title="A b" i]', '[type=TEXT s]'], (selector) =>
    rewrite('<i class="md:flex"></i><i id=1a></i><i title="a B" type=text></i>', selector, { element: (e) => void e.append('x') })),
  'invalid edits': () => each([(e) => (e.tagName = '1'), (e) => (e.tagName = 'a b'), (e) => e.setAttribute('a=', ''), (e) => e.onEndTag(() => {})], async (edit) => {
    let result = 'accepted';
    await rewrite('<br>', 'br', { element(e) { try { edit(e); } catch (error) { result = error.name; } } });
    return result;
  }),
  'asynchronous handlers of a class': () => {
    class Numbering {
      count = 0;
      async element(e) {
        await new Promise((resolve) => setTimeout(resolve, 1));
        e.setAttribute('n', ++this.count);
      }
      comments(c) {
        c.text = c.text.toUpperCase();
      }
    }
    return rewrite('<p><!--a--></p><p></p>', 'p', new Numbering());
  },
  'a token after its handler': async () => {
    let kept;
    await rewrite('<p>', 'p', { element: (e) => void (kept = e) });
    return outcome(() => kept.tagName);
  },
  'a handler that throws': () => rewrite('<p>', 'p', { element() { throw new RangeError('no'); } }).catch((error) => error.message),
  'streams as content': () => rewrite('<p></p>', 'p', { element: (e) => void e.append(respond('<é>', 1)).after(respond('<é>', 1).body, { html: true }) }),
  'the end of the document': () => new HTMLRewriter().onDocument({ end: (e) => void e.append('<1>').append('<2>', { html: true }) })
    .onDocument({ end: (e) => void e.append('3') }).transform(respond('<p>')).text(),
  'status and headers': () => [new Response('<p>', { status: 404, statusText: 'Lost', headers: { 'x-a': '1' } }), new Response(null, { status: 204 })].map((original) => {
    const response = new HTMLRewriter().transform(original);
    return [response.status, response.headers.get('x-a'), response.body === null];
  }),
  'bytes that are not UTF-8': async () => [...new Uint8Array(await new HTMLRewriter().on('b', { element: (e) => void e.setAttribute('x', '1') })
    .transform(respond([0xff, 0x3c, 0x62, 0x20, 0xfe, 0x3e, 0xe2, 0x82], 3)).arrayBuffer())],
  'windows-1252': async () => [...new Uint8Array(await new HTMLRewriter().on('b', { element: (e) => void e.append(`${e.getAttribute('t')}€→`) })
    .transform(respond([...encoder.encode('<b t='), 0xe4, ...encoder.encode('></b>')], 2, 'text/html; charset=iso-8859-1')).arrayBuffer())],
  'output before the input ends': async () => {
    const { readable, writable } = new TransformStream();
    const writer = writable.getWriter();
    const reader = new HTMLRewriter().on('p', { element: (e) => void e.prepend('!') }).transform(new Response(readable)).body.getReader();
    writer.write(encoder.encode('<p>first'));
    let text = '';
    while (!text.endsWith('first')) text += new TextDecoder().decode((await reader.read()).value);
    await writer.close();
    return [text, (await reader.read()).done];
  },
};
