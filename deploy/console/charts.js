export { Chart } from "chart.js/auto";
export { ticks as roundTicks } from "d3-array";
export { utcTicks } from "d3-time";
