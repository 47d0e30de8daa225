<script setup>
const { data } = await useFetch('/api/greet', { method: 'POST', body: { name: useRoute().query.name } });
</script>

<template>
  <p>{{ data.greeting }}</p>
</template>
