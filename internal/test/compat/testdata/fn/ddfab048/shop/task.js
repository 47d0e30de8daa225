console.log('done');
process.exit(Number(process.argv[2]));
