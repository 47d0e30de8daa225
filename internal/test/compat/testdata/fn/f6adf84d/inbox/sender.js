export default {
  send: (message) => console.log(message.to),
};
