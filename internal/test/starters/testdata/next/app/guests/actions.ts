"use server";

import { sign } from "./guestbook";

export async function submit(_guests: string, form: FormData) {
  return sign(String(form.get("name")));
}
