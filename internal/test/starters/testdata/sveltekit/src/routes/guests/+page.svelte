<script lang="ts">
  import { enhance } from "$app/forms";

  const { form } = $props();
  let count = $state(0);
</script>

<h1>First edition</h1>
<button onclick={() => count++}>Count is {count}</button>
<form method="POST" use:enhance><input name="name" /></form>
<output>{form?.guests}</output>
