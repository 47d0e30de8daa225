// Records how Cloudflare's asset server routes paths. With miniflare installed: node record.mjs > workerd.txt
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { Miniflare } from 'miniflare';

const files = ['index.html', '404.html', 'page.html', 'dir/index.html', 'dir/404.html', 'both.html', 'both/index.html', 'raw', 'raw.html', 'é@.txt'];
const spellings = ['/page', '/dir', '/both', '/raw'].flatMap((stem) => ['', '/', '.html', '/index', '/index.html'].map((end) => stem + end));
const paths = ['/', '/index', '/index.html', '/none', '/dir/a/b', '/dir//', '/%70age', '/%C3%A9@.txt', '/%C3%A9%40.txt', ...spellings];

const directory = mkdtempSync(join(tmpdir(), 'assets-'));
for (const file of files) {
  mkdirSync(dirname(join(directory, file)), { recursive: true });
  writeFileSync(join(directory, file), file);
}
console.log(...files);
for (const html_handling of ['auto-trailing-slash', 'force-trailing-slash', 'drop-trailing-slash', 'none']) {
  const server = new Miniflare({ cf: false, modules: true, script: 'export default {}', assets: { directory, assetConfig: { html_handling, not_found_handling: '404-page' } } });
  for (const path of paths) {
    const response = await server.dispatchFetch(`http://localhost${path}`, { redirect: 'manual' });
    console.log(html_handling, path, String(response.status), (await response.text()) || response.headers.get('location'));
  }
  await server.dispose();
}
rmSync(directory, { recursive: true });
