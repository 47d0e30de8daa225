import type { Actions } from "./$types";
import { sign } from "./guestbook";

export const actions: Actions = {
  default: async ({ request }) => {
    const form = await request.formData();
    return { guests: await sign(String(form.get("name"))) };
  },
};
