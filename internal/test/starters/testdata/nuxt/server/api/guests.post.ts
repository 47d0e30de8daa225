import { sign } from "../guestbook";

export default defineEventHandler(async (event) => {
  const { name } = await readBody<{ name: string }>(event);
  return sign(name);
});
