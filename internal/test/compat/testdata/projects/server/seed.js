fetch(`${process.env.UPSTREAM}seed`);
