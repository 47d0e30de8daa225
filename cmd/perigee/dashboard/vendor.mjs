// Regenerates static/lib from the packages in package-lock.json. Run it with `make dashboard-libs`.
import { readFileSync, writeFileSync } from "node:fs";
import { geoPath, geoProjection } from "d3-geo";
import { feature } from "topojson-client";

/** @param {string} path */
const read = (path) => readFileSync(new URL(`node_modules/${path}`, import.meta.url), "utf8");
/** @param {string} name @param {string} text */
const write = (name, text) => writeFileSync(new URL(`static/lib/${name}`, import.meta.url), text);

write("uplot.js", read("uplot/dist/uPlot.iife.min.js"));
write("uplot.css", read("uplot/dist/uPlot.min.css"));
write("idiomorph.js", read("idiomorph/dist/idiomorph.min.js"));

// The Miller projection, at ten units per degree of longitude. The function project in worldmap.go must match it.
const projection = geoProjection((lon, lat) => [lon, 1.25 * Math.log(Math.tan(Math.PI / 4 + 0.4 * lat))])
  .scale(1800 / Math.PI)
  .translate([1800, 1200]);

/** Writes whole, relative coordinates, which compress to half the size of absolute ones. */
class CompactPath {
  text = "";
  x = 0;
  y = 0;
  /** @param {number} x @param {number} y */
  moveTo(x, y) {
    [this.x, this.y] = [Math.round(x), Math.round(y)];
    this.text += `M${this.x} ${this.y}l`;
  }
  /** @param {number} x @param {number} y */
  lineTo(x, y) {
    const [dx, dy] = [Math.round(x) - this.x, Math.round(y) - this.y];
    if (dx === 0 && dy === 0) return;
    this.text += ` ${dx} ${dy}`;
    this.x += dx;
    this.y += dy;
  }
  closePath() {
    this.text = this.text.endsWith("l") ? this.text.slice(0, this.text.lastIndexOf("M")) : `${this.text}z`;
  }
  beginPath() {}
  arc() {}
}

const world = JSON.parse(read("world-atlas/countries-110m.json"));
const countries = world.objects.countries;
countries.geometries = countries.geometries.filter((/** @type {{id: string}} */ c) => c.id !== "010"); // Antarctica
const path = new CompactPath();
geoPath(projection, path)(feature(world, countries));
// The translucent grey suits both themes.
write(
  "world.svg",
  `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 3600 2000"><path fill="#8391a7" fill-opacity=".2" stroke="#8391a7" ` +
    `stroke-opacity=".22" stroke-width=".6" vector-effect="non-scaling-stroke" d="${path.text.replaceAll(" -", "-")}"/></svg>\n`,
);

const notices = ["uplot", "idiomorph", "world-atlas"].map((name) => {
  const { version } = JSON.parse(read(`${name}/package.json`));
  return `${name} ${version}\n\n${read(`${name}/LICENSE`).trim()}\n`;
});
write("licenses.txt", `${notices.join("\n")}\nThe map is made from Natural Earth, which is in the public domain.\n`);
