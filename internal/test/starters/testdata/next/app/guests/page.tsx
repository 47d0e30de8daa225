"use client";

import { useActionState, useState } from "react";
import { submit } from "./actions";

export default function Guests() {
  const [count, setCount] = useState(0);
  const [guests, action] = useActionState(submit, "");
  return (
    <main>
      <h1>First edition</h1>
      <button onClick={() => setCount(count + 1)}>Count is {count}</button>
      <form action={action}>
        <input name="name" />
      </form>
      <output>{guests}</output>
    </main>
  );
}
