const page = `<!doctype html><script type="module">
const lines = [];
const sign = async (origin, key) => (await (await fetch(origin + '/' + key)).json()).map((path) => origin + path);
const put = async (url, body, type) => (await fetch(url, { method: 'PUT', body: new Blob([body], { type }) })).status;
const load = (tag, src) => new Promise((done) => document.head.append(Object.assign(document.createElement(tag), { src, onload: done, onerror: done })));
try {
  for (const name of ['js', 'python', 'go']) {
    const [upload, download] = await sign(location.origin.replace('js', name), name);
    const statuses = [await put(upload, 'x'.repeat(3e6)), await put(upload, 'tea', 'a/b'), await put(upload, 'again')];
    const part = await fetch(download, { headers: { range: 'bytes=1-' } });
    lines.push([name, ...statuses, part.status, await part.text()].join(' '));
  }
  window.ran = [];
  await load('iframe', '/own');
  for (const [tag, type] of [['iframe', 'text/html'], ['iframe', 'image/svg+xml'], ['script', 'text/javascript']]) {
    const [upload, download] = await sign('', type);
    const code = 'top.ran.push("' + type + '")';
    const status = await put(upload, tag === 'script' ? code : '<svg xmlns="http://www.w3.org/2000/svg"><script>' + code + '</scr' + 'ipt></svg>', type);
    if (status !== 200) lines.push(status);
    await load(tag, download);
    await load(tag, download); // from the browser's cache
  }
  lines.push('scripts that ran: ' + ran);
} catch (error) {
  lines.push(error);
}
await fetch(location.hash.slice(1), { method: 'POST', body: lines.join('; ') });
</script>`;

export default {
  async fetch(request: Request, env: { FILES: Perigee.R2Bucket }): Promise<Response> {
    const key = new URL(request.url).pathname.slice(1);
    if (key === '' || key === 'own') return new Response(key ? '<script>top.ran.push("own")</script>' : page, { headers: { 'content-type': 'text/html' } });
    const upload = await env.FILES.sign(key, { method: 'PUT', maxSize: 200, ifAbsent: true });
    const download = await env.FILES.sign(key, { expiresIn: 600 });
    return Response.json([upload.path, download.path]);
  },
};
