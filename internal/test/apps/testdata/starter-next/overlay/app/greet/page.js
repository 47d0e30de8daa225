import { cookies } from 'next/headers';
import { Suspense } from 'react';

async function Greeting({ searchParams }) {
  const { name } = await searchParams;
  const theme = (await cookies()).get('theme')?.value;
  return <p>{`Hello, ${name}, in ${theme}`}</p>;
}

export default function Page({ searchParams }) {
  return (
    <Suspense>
      <Greeting searchParams={searchParams} />
    </Suspense>
  );
}
