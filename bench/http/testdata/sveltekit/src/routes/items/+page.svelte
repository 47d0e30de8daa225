<script>let { data } = $props();</script>

<table><tbody>{#each data.rows as row}<tr><td>{row.id}</td><td><a href="/item/{row.id}">{row.name}</a></td></tr>{/each}</tbody></table>
