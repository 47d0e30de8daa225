// Applies the saved theme. This file is loaded before the first paint, so that the other theme does not flash.
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "system";
