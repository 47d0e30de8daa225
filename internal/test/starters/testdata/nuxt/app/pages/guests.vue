<script setup lang="ts">
const count = ref(0);
const name = ref("");
const guests = ref("");

async function submit() {
  guests.value = await $fetch("/api/guests", { method: "POST", body: { name: name.value } });
}
</script>

<template>
  <main>
    <h1>First edition</h1>
    <button @click="count++">Count is {{ count }}</button>
    <form @submit.prevent="submit"><input v-model="name" name="name" /></form>
    <output>{{ guests }}</output>
  </main>
</template>
