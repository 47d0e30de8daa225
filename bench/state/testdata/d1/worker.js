// Runs unchanged on Perigee and on Miniflare.
const users = 10000;

export default {
  async fetch(request, { DB }) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === '/fill') {
      await DB.batch([
        DB.prepare('CREATE TABLE IF NOT EXISTS users (id INTEGER PRIMARY KEY, email TEXT UNIQUE, name TEXT)'),
        DB.prepare(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${users})
          INSERT OR IGNORE INTO users SELECT i, i || '@example.com', hex(randomblob(20)) FROM n`),
      ]);
    } else if (pathname === '/query') {
      for (let left = Number(searchParams.get('count')); left > 0; left--) {
        const id = 1 + Math.floor(Math.random() * users);
        const user = await DB.prepare('SELECT * FROM users WHERE email = ?').bind(`${id}@example.com`).first();
        if (user?.id !== id) return new Response('wrong row', { status: 500 });
      }
    } else if (pathname === '/run') {
      await DB.prepare(searchParams.get('sql')).run();
    }
    return new Response('ok');
  },
};
