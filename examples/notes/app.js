// Keeps notes in a replicated SQLite database. POST adds one, and GET lists the latest.
export default {
  async fetch(request, env) {
    if (request.method === 'POST') {
      const note = await env.DB.prepare('INSERT INTO notes (text) VALUES (?) RETURNING *').bind(await request.text()).first();
      return Response.json(note, { status: 201 });
    }
    const { results } = await env.DB.prepare('SELECT * FROM notes ORDER BY id DESC LIMIT 20').all();
    return Response.json(results);
  },
};
