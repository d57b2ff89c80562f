// Draws series on a canvas.
import { PALETTE } from "../shared/colours.js";
import { clipped, timeText } from "../shared/values.js";
import { Chart, roundTicks, utcTicks } from "../vendor/charts.js";
import { rings } from "../vendor/countries.js";

// Errors in green would mislead.
const RED = "#dd5a4a";
const ALARMING = /^(errors?|firing)$/i;
const DAY_MS = 86_400_000;
const title = (text) => ({ display: Boolean(text), text });
// By default a tooltip has three decimals, so 0.0004 would be 0.
Chart.defaults.scales.linear.ticks.format = { maximumSignificantDigits: 6, roundingPriority: "morePrecision" };

export function draw(canvas, choice, { series, labels }) {
  const style = getComputedStyle(canvas);
  const { hidden = [], onHide } = choice;
  // Hiding a series replaces the chart, which must first finish with the click.
  const onClick = (_, { text }) => setTimeout(onHide, 0, [...new Set(hidden).symmetricDifference(new Set([text]))]);
  Chart.getChart(canvas)?.destroy();
  Object.assign(Chart.defaults, { color: style.color, borderColor: style.borderTopColor });
  Chart.defaults.font.family = style.fontFamily;
  const { type, look, options, tooltip = {}, plugins = [] } = KINDS[choice.kind](choice, series, style);
  const points = Math.max(...series.map(({ data }) => data.length));
  const alarming = series.findIndex(({ label }) => ALARMING.test(label));
  const datasets = series.map((one, index) => ({
    ...one,
    ...look(index === alarming ? RED : PALETTE[index], points),
    hidden: series.length > 1 && hidden.includes(one.label),
  }));
  new Chart(canvas, {
    type,
    data: { labels, datasets },
    plugins: [background(style.backgroundColor), ...plugins],
    options: {
      animation: false,
      maintainAspectRatio: false,
      locale: "en-US",
      ...options,
      plugins: {
        legend: { display: series.length > 1, position: "bottom", labels: { boxWidth: 10, boxHeight: 10 }, onClick },
        // Decimation would close the gaps in a line.
        decimation: { enabled: choice.kind === "time" && series.every(({ data }) => data.every(({ y }) => y !== null)) },
        tooltip: { callbacks: tooltip },
      },
    },
  });
}

function time({ x, y, isStepped, periods = [] }, series) {
  const isAlone = series.length === 1;
  const axis = {
    type: "linear",
    bounds: "data",
    title: title(`${x} (UTC)`),
    grid: { display: false },
    ticks: { callback: timeLabel, maxRotation: 0, autoSkipPadding: 16 },
    afterBuildTicks(scale) {
      const times = utcTicks(scale.min, scale.max, Math.max(3, scale.chart.width / 120));
      scale.ticks = times.map((one) => ({ value: +one }));
    },
  };
  const [min, max] = extent(series, "x");
  if (min === max) Object.assign(axis, { min: min - 60_000, max: max + 60_000 });
  return {
    type: "line",
    look: (colour, points) => ({
      borderColor: colour,
      backgroundColor: isAlone ? `${colour}22` : colour,
      borderWidth: points > 500 ? 1 : 2,
      pointBackgroundColor: colour,
      pointRadius: points <= 60 ? 2.5 : series.some(({ data }) => data.some(isIsolated)) ? isolatedRadius : 0,
      fill: isAlone && !isStepped,
      stepped: isStepped,
    }),
    plugins: [shading(periods)],
    tooltip: { title: ([point]) => timeText(point.parsed.x) },
    options: {
      parsing: false,
      interaction: { mode: "nearest", axis: "x", intersect: false },
      scales: { x: axis, y: { title: title(y), beginAtZero: isAlone, ...(isStepped && { suggestedMax: 2, ticks: { precision: 0 } }) } },
    },
  };
}

// A point between two gaps has no line, so it needs a dot.
const isIsolated = (_, index, data) => data[index - 1]?.y == null && data[index + 1]?.y == null;
const isolatedRadius = ({ raw, dataIndex, dataset }) => (isIsolated(raw, dataIndex, dataset.data) ? 2 : 0);

function shading(periods) {
  function beforeDatasetsDraw({ ctx, chartArea, scales: { x } }) {
    ctx.fillStyle = `${RED}30`;
    for (const [from, to] of periods.filter(([begin, end]) => end >= x.min && begin <= x.max)) {
      const [left, right] = [Math.max(from, x.min), Math.min(to, x.max)].map((one) => Math.round(x.getPixelForValue(one)));
      ctx.fillRect(left, chartArea.top, Math.max(2, right - left), chartArea.height);
    }
  }
  return { id: "shading", beforeDatasetsDraw };
}

export function timeLabel(value, index, ticks) {
  const [day, clock] = timeText(value).split(" ");
  const allAre = (unitMs) => ticks.every((tick) => tick.value % unitMs === 0);
  if (allAre(DAY_MS)) return day;
  const short = allAre(60_000) ? clock.slice(0, 5) : clock;
  return index === 0 || value % DAY_MS === 0 ? [short, day] : short;
}

function bars({ y }) {
  function callback(value) {
    return clipped(this.getLabelForValue(value), this.chart.width < 500 ? 14 : 32);
  }
  return {
    type: "bar",
    look: (colour) => ({ backgroundColor: colour, borderRadius: 3, maxBarThickness: 36 }),
    options: {
      indexAxis: "y",
      scales: { x: { title: title(y) }, y: { grid: { display: false }, ticks: { callback, autoSkip: false } } },
    },
  };
}

function scatter({ x, y }) {
  return {
    type: "scatter",
    look: (colour, points) => ({ backgroundColor: `${colour}bb`, borderWidth: 0, pointRadius: points > 1000 ? 2 : 3.5 }),
    options: { parsing: false, scales: { x: { title: title(x) }, y: { title: title(y) } } },
  };
}

function map(choice, series, style) {
  const [[west, east], [south, north]] = [extent(series, "x"), extent(series, "y")];
  // Degrees of longitude are shorter away from the equator.
  const squeeze = Math.max(0.2, Math.cos(((south + north) / 2) * (Math.PI / 180)));
  const axis = (middle, limit) => ({
    ticks: { callback: (value) => (Math.abs(value) > limit ? null : `${+value.toFixed(4)}°`), maxRotation: 0 },
    bounds: "data",
    afterBuildTicks(scale) {
      scale.ticks = roundTicks(scale.min, scale.max, 6).map((value) => ({ value }));
    },
    afterDataLimits(scale) {
      const [width, height] = [(scale.chart.width - 40) / squeeze, scale.chart.height - 40];
      const perPixel = 1.25 * Math.max((east - west) / width, (north - south) / height) || 0.05;
      const half = (perPixel * (scale.axis === "x" ? width : height)) / 2;
      Object.assign(scale, { min: middle - half, max: middle + half });
    },
  });
  const scales = { x: axis((west + east) / 2, 180), y: axis((south + north) / 2, 90) };
  const countries = { id: "countries", beforeDraw: (chart) => drawCountries(chart, style) };
  return { ...scatter(choice), options: { parsing: false, scales }, plugins: [countries] };
}

const KINDS = { time, bars, scatter, map };

function drawCountries({ ctx, chartArea, scales }, style) {
  ctx.save();
  ctx.beginPath();
  ctx.rect(chartArea.left, chartArea.top, chartArea.width, chartArea.height);
  ctx.clip();
  ctx.fillStyle = ctx.strokeStyle = style.color;
  const pixel = ({ min, max }, value, from, length) => from + ((value - min) / (max - min)) * length;
  for (const ring of rings) {
    // A country across the date line is drawn on its eastern side, not around the globe.
    const crosses = ring[0][1] > -60 && ring.some(([x]) => x > 170) && ring.some(([x]) => x < -170);
    ctx.beginPath();
    for (const [x, y] of ring) {
      ctx.lineTo(
        pixel(scales.x, crosses && x < 0 ? x + 360 : x, chartArea.left, chartArea.width),
        pixel(scales.y, y, chartArea.bottom, -chartArea.height),
      );
    }
    ctx.globalAlpha = 0.12;
    ctx.fill();
    ctx.globalAlpha = 0.25;
    ctx.stroke();
  }
  ctx.restore();
}

// Without it an exported picture would be transparent.
function background(colour) {
  function beforeDraw({ ctx, width, height }) {
    ctx.fillStyle = colour;
    ctx.fillRect(0, 0, width, height);
  }
  return { id: "background", beforeDraw };
}

function extent(series, axis) {
  const values = series.flatMap(({ data }) => data.map((point) => point[axis]));
  return [Math.min, Math.max].map((pick) => values.reduce((a, b) => pick(a, b), values[0] ?? 0));
}
