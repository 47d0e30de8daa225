import { createFileRoute } from "@tanstack/react-router";
import { createServerFn } from "@tanstack/react-start";
import { useState } from "react";
import { sign } from "../guestbook";

const submit = createServerFn({ method: "POST" })
  .validator((form: FormData) => String(form.get("name")))
  .handler(({ data }) => sign(data));

export const Route = createFileRoute("/guests")({ component: Guests });

function Guests() {
  const [count, setCount] = useState(0);
  const [guests, setGuests] = useState("");
  return (
    <main>
      <h1>First edition</h1>
      <button onClick={() => setCount(count + 1)}>Count is {count}</button>
      <form action={async (data) => setGuests(await submit({ data }))}>
        <input name="name" />
      </form>
      <output>{guests}</output>
    </main>
  );
}
