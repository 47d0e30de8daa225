// Draws each <figure data-chart> with uPlot. The attribute holds the JSON of the type chart in chart.go.

/**
 * @typedef {object} ChartData
 * @property {"ms" | "rate" | "percent"} unit
 * @property {number[]} times Unix seconds
 * @property {{label: string, values: (number | null)[], fill?: boolean}[]} series
 * @property {{time: number, text: string}[] | null} marks changes to the cluster
 */

/** @type {Map<HTMLElement, {plot: uPlot, key: string}>} */
const plots = new Map();

const tickSeconds = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60);
const maxMarkLines = 6; // more would hide the series, so only their triangles are drawn
const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

/** @param {number} seconds since the Unix epoch */
const clock = (seconds) => new Date(seconds * 1000).toTimeString().slice(0, 5);

/** @param {number} value @param {ChartData["unit"]} unit */
function format(value, unit) {
  if (unit === "ms") return value >= 1000 ? `${digits.format(value / 1000)} s` : `${digits.format(value)} ms`;
  return digits.format(value) + (unit === "rate" ? "/s" : "%");
}

/** @param {string} text @param {string} className */
function line(text, className) {
  return Object.assign(document.createElement("div"), { textContent: text, className });
}

/** @param {uPlot} plot @param {ChartData} data @param {HTMLElement} tip */
function showTooltip(plot, data, tip) {
  const i = plot.cursor.idx;
  tip.hidden = i == null;
  if (i == null) return;
  const step = data.times[1] - data.times[0];
  const marks = (data.marks ?? []).filter((m) => m.time >= data.times[i] - step / 2 && m.time < data.times[i] + step);
  tip.replaceChildren(
    line(clock(data.times[i]), "muted"),
    ...data.series.map(({ label, values }) => line(`${label}: ${values[i] == null ? "no data" : format(values[i], data.unit)}`, "")),
    ...marks.slice(0, 4).map((m) => line(m.text, "mark")),
  );
  const left = plot.cursor.left ?? 0;
  tip.style.left = `${Math.max(-40, left > plot.over.clientWidth / 2 ? left - tip.offsetWidth - 12 : left + 12)}px`;
}

/** @param {uPlot} plot @param {ChartData} data @param {string} color */
function drawMarks({ ctx, bbox, valToPos }, data, color) {
  const px = devicePixelRatio;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = color;
  ctx.lineWidth = px;
  ctx.setLineDash([3 * px, 3 * px]);
  for (const mark of data.marks ?? []) {
    const x = Math.round(Math.min(valToPos(mark.time, "x", true), bbox.left + bbox.width)) + 0.5;
    if (x < bbox.left) continue;
    if ((data.marks ?? []).length <= maxMarkLines) ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`));
    ctx.fill(new Path2D(`M${x - 4 * px} ${bbox.top - 6 * px}h${8 * px}l${-4 * px} ${6 * px}z`));
  }
  ctx.restore();
}

/** @param {HTMLElement} figure @param {HTMLElement} host @param {string[]} colors one for each series */
function create(figure, host, colors) {
  /** @type {ChartData} */
  const data = JSON.parse(figure.dataset.chart ?? "");
  const style = getComputedStyle(host); // the style sheet passes the theme's colors in these properties
  const axis = { stroke: style.color, font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const tip = Object.assign(line("", "tooltip"), { hidden: true });
  const plot = new uPlot(
    {
      width: host.clientWidth,
      height: host.clientHeight,
      padding: [10, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: (_, first, last) => [first, last + data.times[1] - data.times[0]] }, // a time is the start of its interval
        y: { range: (_, __, max) => [0, Math.max(max > 0 ? max * 1.1 : 1, data.unit === "percent" ? 1 : 0)] },
      },
      axes: [
        { ...axis, size: 26, space: 70, incrs: tickSeconds, grid: { show: false }, values: (_, ticks) => ticks.map(clock) },
        { ...axis, size: 56, space: 34, grid: { stroke: style.borderTopColor, width: 1 }, values: (_, ticks) => ticks.map((v) => format(v, data.unit)) },
      ],
      series: [
        {},
        ...data.series.map(({ values, fill }, i) => ({
          stroke: colors[i],
          width: 1.75,
          fill: fill ? colors[i].replace("rgb(", "rgba(").replace(")", ", 0.12)") : undefined,
          // A value between two gaps has no line, so it needs a point.
          points: { show: false, size: 6, fill: colors[i], filter: () => values.flatMap((v, j) => (v != null && values[j - 1] == null && values[j + 1] == null ? [j] : [])) },
        })),
      ],
      hooks: { draw: [(u) => drawMarks(u, data, style.outlineColor)], setCursor: [(u) => showTooltip(u, data, tip)] },
    },
    [data.times, ...data.series.map((s) => s.values)],
    host,
  );
  plot.over.append(tip);
  host.onblur = () => plot.setCursor({ left: -10, top: -10 });
  host.onkeydown = ({ key }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (!step) return;
    const i = Math.min(data.times.length - 1, Math.max(0, (plot.cursor.idx ?? data.times.length) + step));
    plot.setCursor({ left: plot.valToPos(data.times[i], "x"), top: 10 });
  };
  return plot;
}

/** Draws the charts whose data, size or colors have changed. */
export function drawCharts() {
  for (const [host, { plot }] of plots) {
    if (host.isConnected) continue;
    plot.destroy();
    plots.delete(host);
  }
  for (const figure of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("figure[data-chart]"))) {
    const host = /** @type {HTMLElement} */ (figure.querySelector(".plot"));
    const colors = [...figure.querySelectorAll(".swatch")].map((swatch) => getComputedStyle(swatch).color);
    const key = [figure.dataset.chart, host.clientWidth, colors].join();
    const old = plots.get(host);
    if (old?.key === key) continue;
    const { left = -10, top = -10 } = old?.plot.cursor ?? {};
    old?.plot.destroy();
    const plot = create(figure, host, colors);
    plots.set(host, { plot, key });
    if (left >= 0) requestAnimationFrame(() => plot.setCursor({ left, top }));
  }
}

addEventListener("resize", drawCharts);
