// Renders the page for the current path. The links are client-side routes with no matching file. When one is opened
// directly or reloaded, the manifest's fallback serves index.html.
const main = document.querySelector("main");

function draw() {
  const order = location.pathname.match(/^\/orders\/(\d+)$/);
  main.textContent = order ? `This is order ${order[1]}.` : "";
}

document.querySelector("nav").addEventListener("click", (event) => {
  if (event.target.href) {
    event.preventDefault();
    history.pushState(null, "", event.target.href);
    draw();
  }
});
addEventListener("popstate", draw);
draw();
