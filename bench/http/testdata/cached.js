import page from './page.txt';

export default { fetch: () => new Response(page, { headers: { 'cache-control': 'public, max-age=3600' } }) };
