export const dynamic = 'force-dynamic';

export default function Page() {
  const rows = Array.from({ length: 50 }, (_, id) => <tr key={id}><td>{id}</td><td><a href={`/item/${id}`}>{`item ${id}`}</a></td></tr>);
  return <table><tbody>{rows}</tbody></table>;
}
