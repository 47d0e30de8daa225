console.log('a part');
