export default {
  groups: () => ({ ...new URLPattern({ pathname: '/users/:id(\\d+)' }).exec('http://a/users/7').pathname.groups }),
  test: () => ['http://a.b/', 'http://b/'].map((url) => new URLPattern({ hostname: '*.b' }).test(url)),
};
