export default {
  email: (message) => message.forward('team@example.org'),
};
