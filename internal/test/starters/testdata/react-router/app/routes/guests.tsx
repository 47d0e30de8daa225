import { useState } from "react";
import { Form } from "react-router";
import { sign } from "../guestbook";
import type { Route } from "./+types/guests";

export async function action({ request }: Route.ActionArgs) {
  const form = await request.formData();
  return sign(String(form.get("name")));
}

export default function Guests({ actionData }: Route.ComponentProps) {
  const [count, setCount] = useState(0);
  return (
    <main>
      <h1>First edition</h1>
      <button onClick={() => setCount(count + 1)}>Count is {count}</button>
      <Form method="post">
        <input name="name" />
      </Form>
      <output>{actionData}</output>
    </main>
  );
}
