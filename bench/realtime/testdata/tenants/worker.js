// /counter/NAME/METHOD uses the database of the tenant NAME, and responds with a number. The name "_" stands for an ordinary
// database. A name that begins with "eu-" has that jurisdiction. ?count=N repeats the method.
const databaseOf = (env, name) => (name === '_' ? env.PLAIN : env.TENANTS.get(name));

const methods = {
  async create(env, name) {
    await env.TENANTS.create(name, name.startsWith('eu-') ? { jurisdiction: 'eu' } : {});
    return 1;
  },
  async erase(env, name) {
    return Number(await env.TENANTS.delete(name));
  },
  query(env, name) {
    return databaseOf(env, name).prepare('SELECT id, text FROM notes WHERE author = ?').bind(0).first('id');
  },
  // The text is in no file but the database, so a search of the disks finds only copies of that.
  insert(env, name) {
    return databaseOf(env, name).prepare('INSERT INTO notes (author, text) VALUES (?, ?) RETURNING id').bind(1, `PLANTED ${name}.`).first('id');
  },
  rows(env, name) {
    return databaseOf(env, name).prepare('SELECT count(*) AS n FROM notes').first('n');
  },
};

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const [, , name, method] = url.pathname.split('/');
    if (!Object.hasOwn(methods, method)) return new Response('ready');
    try {
      let result;
      for (let left = Number(url.searchParams.get('count') ?? 1); left > 0; left--) result = await methods[method](env, name);
      return new Response(String(result));
    } catch (error) {
      return new Response(String(error), { status: 500 });
    }
  },
};
