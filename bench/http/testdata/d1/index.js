export default { async fetch(request, { DB }) {
  return Response.json(await DB.prepare('SELECT * FROM users WHERE id = ?').bind(1 + Math.floor(Math.random() * 1000)).first());
} };
